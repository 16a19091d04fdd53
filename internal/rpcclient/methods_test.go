package rpcclient_test

import (
	"reflect"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/rpcspec"
)

// The compiler does not know which response belongs to a request, so this test compares the types with the protos.
func TestEachRPCHasAMethod(t *testing.T) {
	for _, row := range rpcspec.All {
		if row.Class == rpcspec.Stream {
			continue
		}
		method, ok := reflect.TypeFor[*rpcclient.Client]().MethodByName(row.Name)
		if !ok {
			t.Errorf("%s needs the method %s in internal/rpcclient", row.Path, row.Name)
			continue
		}
		res, _ := reflect.TypeAssert[proto.Message](reflect.Zero(method.Type.Out(0)))
		if res == nil || res.ProtoReflect().Descriptor() != row.Method.Output() {
			t.Errorf("the method %s must return %s", row.Name, row.Method.Output().Name())
		}
		req, _ := reflect.TypeAssert[proto.Message](reflect.Zero(method.Type.In(method.Type.NumIn() - 1)))
		if req != nil && rpcspec.Of(req) != row {
			t.Errorf("the method %s must take %s", row.Name, row.Method.Input().Name())
		}
	}
}
