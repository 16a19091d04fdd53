package fsm

import (
	"bytes"
	"fmt"
	"os"
	"reflect"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/keyquorum/keyquorum/internal/audit"
)

// schema returns log.proto, as "make generate" has compiled it.
var schema = sync.OnceValue(func() protoreflect.FileDescriptor {
	b, err := os.ReadFile("testdata/log.binpb")
	if err != nil {
		panic(err)
	}
	var set descriptorpb.FileDescriptorSet
	if err := proto.Unmarshal(b, &set); err != nil {
		panic(err)
	}
	file, err := protodesc.NewFile(set.GetFile()[0], nil)
	if err != nil {
		panic(err)
	}
	return file
})

// textproto returns what protobuf's own encoder makes of a message of log.proto. The content is in protobuf's text format.
func textproto(message protoreflect.Name, content string) []byte {
	m := dynamicpb.NewMessage(schema().Messages().ByName(message))
	if err := prototext.Unmarshal([]byte(content), m); err != nil {
		panic(err)
	}
	b, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
	if err != nil {
		panic(err)
	}
	return b
}

// TestSessionRecordsAreProtobuf: the encoding by hand matches log.proto.
func TestSessionRecordsAreProtobuf(t *testing.T) {
	r := newRig(t, nil)
	r.issue(at(0), "ada", 60)
	r.rotate(at(1), "ada")
	r.login(at(2), "ada", "phone", 60)
	r.issue(at(0), strings.Repeat("ü", 128), 60)
	key := func(k *Key) string {
		return fmt.Sprintf("{id {revision: %d random: %d} sealed: %q created_ms: %d earliest: %d latest: %d}",
			k.ID.Revision, k.ID.Random, k.Sealed, k.Created, k.Earliest, k.Latest)
	}
	for _, s := range r.View().SessionsAfter("", "", 10) {
		content := fmt.Sprintf("user: %q session: %q active %s started_ms: %d renewed_ms: %d last_expiry_ms: %d",
			s.User(), s.ID(), key(&s.Active), s.Started, s.Renewed, s.LastExpiry)
		if s.Old != nil {
			content += " old " + key(s.Old)
		}
		if b, err := encode(nil, s); err != nil || !bytes.Equal(b, textproto("Session", content)) {
			t.Errorf("%s is encoded to %x, %v", content, b, err)
		}
	}
}

// TestAuditRecordsAreProtobuf: the encoding matches log.proto, and has no key material.
func TestAuditRecordsAreProtobuf(t *testing.T) {
	fields := schema().Messages().ByName("AuditRecord").Fields().Len() - 1 // without the format
	if n := reflect.TypeFor[audit.Record]().NumField(); n != fields {
		t.Errorf("audit.Record has %d fields, and AuditRecord in log.proto %d", n, fields)
	}
	r, k := audited(t)
	r.ok(at(0), PutMember{Member{ID: "n1", Name: strings.Repeat("ü", 100), Format: 1}})
	r.ok(at(1), Issue{User: "ada", Candidate: &Candidate{Random: 1, Sealed: []byte("material")}, TokenID: "jti"})
	r.ok(at(2), Issue{User: "ada", Session: "phone", Candidate: r.cand()})
	r.ok(at(2), Revoke{User: "ada", Session: "phone"})
	for _, e := range k.entries {
		content := fmt.Sprintf("format: 1 sequence: %d time_ms: %d position: %d kind: %q subject: %q session: %q keys: %d key_id: %q previous_key_id: %q "+
			"reason: %q actor: %q source: %q node: %q token_id: %q expires: %d", e.Sequence, e.Time, e.Position, e.Kind, e.Subject, e.Session, e.Keys,
			e.KeyID, e.PreviousKeyID, e.Reason, e.Actor, e.Source, e.Node, e.TokenID, e.Expires)
		for _, c := range e.Changes {
			content += fmt.Sprintf(" changes {name: %q from: %q to: %q}", c.Name, c.From, c.To)
		}
		if b := e.Append(nil); !bytes.Equal(b, textproto("AuditRecord", content)) || bytes.Contains(b, []byte("material")) {
			t.Errorf("%s is encoded to %x", content, b)
		}
	}
}
