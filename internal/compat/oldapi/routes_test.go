package oldapi

import (
	"fmt"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestOldRouteLetsAnIssuerRevoke(t *testing.T) {
	const route Route = "/keyquorum.v1.AccessService/CreateToken"
	for roles, want := range map[string]string{
		`"ISSUER"`: "[ISSUER REVOKER]", `"REVOKER","ISSUER"`: "[REVOKER ISSUER]", `"VERIFIER"`: "[VERIFIER]",
	} {
		var req v1.CreateAPITokenRequest
		err := route.Request(protojson.Unmarshal, []byte(`{"roles":[`+roles+`]}`), &req)
		if got := fmt.Sprint(req.GetRoles()); err != nil || got != want {
			t.Errorf("%s: got %s, %v; want %s", roles, got, err, want)
		}
	}
}
