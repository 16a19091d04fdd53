package rpc

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// codec is a connect.Codec. Connect answers a request that it cannot decode before any interceptor sees it: without the request's
// id, log line and count, and without the detail that names the field. So Unmarshal puts the error into the message, and
// decodeFault reads it there.
type codec struct {
	name   string
	encode func([]byte, proto.Message) ([]byte, error)
	// decode returns a *fault.InvalidError if the body is not valid.
	decode func([]byte, proto.Message) error
}

var codecs = []codec{
	{"json", oldapi.AppendJSON, decodeJSON},
	{"json; charset=utf-8", oldapi.AppendJSON, decodeJSON},
	{"proto", proto.MarshalOptions{}.MarshalAppend, decodeBinary},
}

// Name implements connect.Codec.
func (c codec) Name() string { return c.name }

// Marshal implements connect.Codec.
func (c codec) Marshal(m any) ([]byte, error) { return c.MarshalAppend(nil, m) }

// MarshalAppend lets connect use its own buffers.
func (c codec) MarshalAppend(dst []byte, m any) ([]byte, error) {
	return c.encode(dst, m.(proto.Message)) //nolint:forcetypeassert // connect has no other messages
}

// Unmarshal implements connect.Codec.
func (c codec) Unmarshal(data []byte, m any) error {
	msg := m.(proto.Message) //nolint:forcetypeassert // as above
	var invalid *fault.InvalidError
	if err := c.decode(data, msg); !errors.As(err, &invalid) {
		return err
	}
	violation, err := proto.Marshal(&v1.FieldViolation{Field: invalid.Field, Description: invalid.Reason})
	if err != nil {
		return err
	}
	proto.Reset(msg)
	msg.ProtoReflect().SetUnknown(violation) // decoded messages have no unknown fields
	return nil
}

// decodeFault returns what was wrong with the body of a request, or nil.
func decodeFault(m any) error {
	unknown := m.(proto.Message).ProtoReflect().GetUnknown() //nolint:forcetypeassert // as above
	if len(unknown) == 0 {
		return nil
	}
	var violation v1.FieldViolation
	if err := proto.Unmarshal(unknown, &violation); err != nil {
		return err
	}
	return fault.Invalid(violation.GetField(), violation.GetDescription())
}

// decodeDepth limits the nesting of binary messages. A level of claims takes three.
const decodeDepth = 128

// decodeBinary reads protobuf's own encoding. It drops fields that it does not know, as a newer caller may send them.
func decodeBinary(data []byte, m proto.Message) error {
	if err := (counts{}).check(data, m.ProtoReflect().Descriptor(), 0); err != nil {
		return err
	}
	if err := oldapi.CheckBinary(data, m); err != nil {
		return err
	}
	opts := proto.UnmarshalOptions{DiscardUnknown: true, RecursionLimit: decodeDepth}
	if opts.Unmarshal(data, m) != nil {
		return fault.Invalid("", fmt.Sprintf("the body is not a %s in protobuf's encoding, with text in UTF-8", m.ProtoReflect().Descriptor().FullName()))
	}
	return nil
}
