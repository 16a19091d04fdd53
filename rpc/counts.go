package rpc

import (
	"cmp"
	"fmt"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc/jsoncodec"
)

// An entry of a list or map can take two bytes in a body and a hundred in memory, so entries are counted before they
// are decoded. These limits hold for every request; validation has lower ones for some fields.
const (
	maxEntries = maxBatch
	// maxClaimEntries is more than valid claims have: each takes at least two bytes as JSON.
	maxClaimEntries = token.MaxClaims / 2
)

func decodeJSON(data []byte, m proto.Message) error {
	limits := jsoncodec.Limits{List: maxEntries, Total: maxClaimEntries + maxEntries}
	return oldapi.DecodeJSON(limits.Unmarshal, data, m)
}

// counts has the number of entries of each list and map in a binary request. They add up over the whole request,
// because claims nest, and because protobuf merges messages that occur more than once.
type counts map[protoreflect.FullName]int

// check returns an error if a list or map in an encoded message has too many entries. It skips what is malformed or
// nested too deeply, because the decoder stops there.
func (c counts) check(data []byte, of protoreflect.MessageDescriptor, depth int) *fault.InvalidError {
	for len(data) > 0 && depth <= decodeDepth*2 { // a map takes two levels here
		number, wire, size := protowire.ConsumeField(data)
		if size < 0 {
			return nil
		}
		if fd := of.Fields().ByNumber(number); fd != nil {
			if err := c.checkField(data[:size], wire, fd, depth); err != nil {
				if !isWellKnown(fd) {
					err.Field = strings.TrimSuffix(fd.JSONName()+"."+err.Field, ".")
				}
				return err
			}
		}
		data = data[size:]
	}
	return nil
}

// checkField checks one occurrence of a field, which begins with its tag.
func (c counts) checkField(
	field []byte, wire protowire.Type, fd protoreflect.FieldDescriptor, depth int,
) *fault.InvalidError {
	var content []byte
	if wire == protowire.BytesType {
		_, _, tag := protowire.ConsumeTag(field)
		content, _ = protowire.ConsumeBytes(field[tag:])
	}
	if fd.Cardinality() == protoreflect.Repeated {
		most := maxEntries
		if isWellKnown(fd) {
			most = maxClaimEntries
		}
		if c[fd.FullName()] += cmp.Or(packedCount(fd.Kind(), content), 1); c[fd.FullName()] > most {
			return &fault.InvalidError{Reason: fmt.Sprintf("has more than %d entries: send fewer", most)}
		}
	}
	if fd.Message() == nil {
		return nil
	}
	return c.check(content, fd.Message(), depth+1)
}

// isWellKnown reports whether a field belongs to one of protobuf's own types, such as the Struct of claims.
func isWellKnown(fd protoreflect.FieldDescriptor) bool {
	return fd.ParentFile().Package() == "google.protobuf"
}

// packedCount returns the number of values in a packed list; 0 for kinds that cannot be packed.
func packedCount(kind protoreflect.Kind, content []byte) (n int) {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return 0
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return len(content) / 4
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return len(content) / 8
	}
	for _, b := range content {
		if b < 0x80 { // the last byte of a varint
			n++
		}
	}
	return n
}
