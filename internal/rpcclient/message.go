package rpcclient

import (
	"errors"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var errEmptyAnswer = errors.New("the answer is empty: is there a Keyquorum node at this address?")

// isEmpty reports whether an answer has no content although a node always sends some. An empty body is a valid message too, and
// would look like an invalid token, or like a successful revocation.
func isEmpty(answer proto.Message) bool {
	switch answer := answer.(type) {
	case *v1.VerifyResponse:
		return !answer.GetValid() && answer.GetReason() == v1.VerifyResponse_NONE
	case interface{ GetToken() string }: // reflection is slow
		if answer.GetToken() != "" {
			return false
		}
	case *v1.VerifyBatchResponse:
		return false // VerifyBatch compares it with the request
	}
	m := answer.ProtoReflect()
	empty := m.Descriptor().Fields().Len() > 0
	m.Range(func(protoreflect.FieldDescriptor, protoreflect.Value) bool {
		empty = false
		return false
	})
	return empty
}

// notUTF8 returns the path of the first text in a request that is not valid UTF-8, which protobuf cannot encode; empty if there is
// none.
func notUTF8(req proto.Message) (path string) {
	_ = protorange.Range(req.ProtoReflect(), func(p protopath.Values) error {
		text, ok := p.Index(-1).Value.Interface().(string)
		if !ok || utf8.ValidString(text) {
			return nil
		}
		path = p.Path[1].FieldDescriptor().JSONName()
		if len(p.Path) == 3 {
			path += p.Path[2].String() // the index in a list, as in "[1]"
		}
		return protorange.Terminate
	})
	return path
}
