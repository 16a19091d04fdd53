package rpc_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type fieldPath []protoreflect.FieldDescriptor

// listsOf returns the path to each list and map in a message.
func listsOf(m protoreflect.MessageDescriptor, above fieldPath) (all []fieldPath) {
	for i := range m.Fields().Len() {
		fd := m.Fields().Get(i)
		if path := append(slices.Clip(above), fd); fd.Cardinality() == protoreflect.Repeated {
			all = append(all, path)
		} else if fd.Message() != nil {
			all = append(all, listsOf(fd.Message(), path)...)
		}
	}
	return all
}

// fill returns a request with n entries at the path.
func (p fieldPath) fill(n int) proto.Message {
	req, fd := dynamicpb.NewMessage(p[0].ContainingMessage()), p[len(p)-1]
	m := req.ProtoReflect()
	for _, step := range p[:len(p)-1] {
		m = m.Mutable(step).Message()
	}
	for i := range n {
		if fd.IsMap() {
			null := protoreflect.ValueOfMessage(structpb.NewNullValue().ProtoReflect())
			m.Mutable(fd).Map().Set(protoreflect.ValueOfString(fmt.Sprint(i)).MapKey(), null)
		} else {
			list := m.Mutable(fd).List()
			list.Append(list.NewElement())
		}
	}
	return req
}

func encoded(t testing.TB, marshal func(proto.Message) ([]byte, error), m proto.Message) string {
	t.Helper()
	body, err := marshal(m)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

var encodings = map[string]func(proto.Message) ([]byte, error){"json": protojson.Marshal, "proto": proto.Marshal}

// The end of each body is malformed. A node that decoded it before counting would report that instead.
func TestEveryListIsCountedBeforeItIsDecoded(t *testing.T) {
	s := serve(t, nil)
	refuses := func(procedure, encoding, body, field string) {
		t.Helper()
		f := s.post(t, procedure, body+"\x7f", "Content-Type: application/"+encoding).failure(t)
		if f.Code != "invalid_argument" || !strings.HasPrefix(f.Message, field) || !strings.Contains(f.Message, "fewer") {
			t.Errorf("%s, %s, %s: got %s", procedure, field, encoding, f.Message)
		}
	}
	for procedure, method := range rpc.Methods {
		if method.IsStreamingClient() {
			continue // see TestABadMessageEndsAStream
		}
		for _, path := range listsOf(method.Input(), nil) {
			field := path[0].JSONName()
			for encoding, marshal := range encodings {
				refuses(procedure, encoding, encoded(t, marshal, path.fill(2500)), field)
			}
			refuses(procedure, "proto", strings.Repeat(encoded(t, proto.Marshal, path.fill(1)), 2500), field) // merged
		}
	}
	nested := withClaim(t, slices.Repeat([]any{make([]any, 60)}, 60))
	for encoding, marshal := range encodings {
		refuses(issue, encoding, encoded(t, marshal, nested), "claims")
		refuses(verifyBatch, encoding, encoded(t, marshal, &v1.VerifyBatchRequest{Tokens: make([]string, 257)}), "tokens")
	}
}

func withClaim(t *testing.T, list []any) *v1.IssueRequest {
	t.Helper()
	claims, err := structpb.NewStruct(map[string]any{"a": list})
	if err != nil {
		t.Fatal(err)
	}
	return &v1.IssueRequest{User: "ada", Claims: claims}
}

func TestTheLongestValidListOfClaimsIsAccepted(t *testing.T) {
	s, req := serve(t, nil), withClaim(t, slices.Repeat([]any{0}, 2044))
	for encoding, marshal := range encodings {
		got := s.post(t, issue, encoded(t, marshal, req), "Content-Type: application/"+encoding)
		if got.status != http.StatusOK {
			t.Errorf("%s: got %d %s", encoding, got.status, got.body)
		}
	}
}

// BenchmarkTinyTokens shows the memory that a VerifyBatch with 2 MB of empty tokens takes until it is refused.
func BenchmarkTinyTokens(b *testing.B) {
	s := serve(b, nil)
	for encoding, body := range map[string][]byte{
		"json":  []byte(`{"tokens":[` + strings.Repeat(`"",`, 666_000) + `""]}`),
		"proto": bytes.Repeat([]byte{0x0a, 0}, 1_000_000),
	} {
		b.Run(encoding, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				got := s.send(b, http.MethodPost, verifyBatch, bytes.NewReader(body), "Content-Type: application/"+encoding)
				if got.status != http.StatusBadRequest {
					b.Fatalf("got %d %s", got.status, got.body)
				}
			}
		})
	}
}
