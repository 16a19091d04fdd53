// Package rpcspec has the table of the public RPCs, with the facts that nodes, clients and the command line must agree
// on. What only a node needs, such as roles and validation, is in rpc/procedures.go, because a client must not import
// the server. docs/internals/recipes.md says how to add an RPC.
package rpcspec

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// RPC is a row of the table.
type RPC struct {
	// Path is where the RPC is served.
	Path string
	// Name is its name in a client's errors; by default, the name of the method.
	Name  string
	Class Class
	// Resend is Repeatable by default if the proto says that the method has no side effects.
	Resend Resend
	// Streamed RPCs can be called on a call stream. They must be Repeatable, as a stream can break at any time.
	Streamed bool
	// Founding RPCs create a cluster at the node that they are sent to. A client sends them only to its first address,
	// and nodes do not forward them.
	Founding bool
	// Format is set for an RPC that belongs to a later format than the first. If a node does not know the RPC, the
	// caller is told to upgrade the cluster.
	Format int
	// HasNewField reports whether a request has a field that was added after the RPC was released. It can be nil.
	HasNewField func(req proto.Message) bool
	// Advice is required for every RPC with side effects.
	Advice Advice

	// Method is filled in from the proto.
	Method protoreflect.MethodDescriptor
}

// Class groups the RPCs that share a node's limit on concurrent requests, and that take about the same time.
type Class int

const (
	// Read is answered quickly, from a node's memory.
	Read Class = iota + 1
	// Write is carried out by the leader.
	Write
	// Revocation is a write that waits until all nodes have applied it.
	Revocation
	// Bulk takes much time or memory.
	Bulk
	// Sessions is like Bulk, but has a higher limit: applications list a user's sessions while they serve a page.
	Sessions
	// Follow waits at the node until there is news.
	Follow
	// Stream is the call stream itself.
	Stream
	// Classes is higher than every class above.
	Classes
)

// Writes reports whether RPCs of the class go through the leader's log.
func (c Class) Writes() bool { return c == Write || c == Revocation }

// Resend says when a client may send a request again after an attempt has failed.
type Resend int

const (
	// IfUnsent requests are sent again only if no node received them.
	IfUnsent Resend = iota + 1
	// Idempotent requests can always be sent again, because they name the state that they expect or set. If all
	// attempts fail, the change may still have been made.
	Idempotent
	// Repeatable requests can always be sent again, and a failed attempt has no effect that matters.
	Repeatable
)

// Advice is what the command line tells its user to do after a call has failed.
type Advice struct {
	// Unknown is for a call whose outcome is unknown, and Conflict for one that no longer fits the state.
	Unknown, Conflict string
}

var byRequest = func() map[protoreflect.FullName]*RPC {
	all := make(map[protoreflect.FullName]*RPC)
	for _, r := range All {
		r.Method = Method(r.Path)
		r.Name = cmp.Or(r.Name, string(r.Method.Name()))
		options, _ := r.Method.Options().(*descriptorpb.MethodOptions)
		if options.GetIdempotencyLevel() == descriptorpb.MethodOptions_NO_SIDE_EFFECTS {
			r.Resend = cmp.Or(r.Resend, Repeatable)
		}
		all[r.Method.Input().FullName()] = r
	}
	return all
}()

// Method returns the descriptor of the RPC that is served at a path. It panics if there is none.
func Method(path string) protoreflect.MethodDescriptor {
	name := protoreflect.FullName(strings.ReplaceAll(path[1:], "/", "."))
	method, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		panic("rpcspec: no proto has " + path)
	}
	return method.(protoreflect.MethodDescriptor) //nolint:forcetypeassert // a service contains only methods
}

// Of returns the row of the RPC that a request is for, or an empty row.
func Of(req proto.Message) *RPC { return Taking(req.ProtoReflect().Descriptor()) }

// Taking returns the row of the RPC that takes a type of request, or an empty row. No two RPCs share a type.
func Taking(request protoreflect.MessageDescriptor) *RPC {
	if r, ok := byRequest[request.FullName()]; ok {
		return r
	}
	return new(RPC)
}

// Named returns the row with a name, or an empty row.
func Named(name string) *RPC {
	if i := slices.IndexFunc(All, func(r *RPC) bool { return r.Name == name }); i >= 0 {
		return All[i]
	}
	return new(RPC)
}
