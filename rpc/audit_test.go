package rpc_test

import (
	"reflect"
	"testing"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestAuditRecordsAreTheSameAfterTheirTransfer(t *testing.T) {
	full := audit.Entry{Record: audit.Record{
		Sequence: 7, Time: 1_800_000_000_123, Position: 9, Kind: audit.KeyRotated, Subject: "ada", KeyID: "k", PreviousKeyID: "p",
		Reason: audit.Expiry, Actor: "a", Source: "::1", Node: "n1", TokenID: "jti", Expires: 1_800_000_900,
		Changes: []audit.Change{{Name: "mode", From: "overlap", To: "strict"}},
	}, Hash: audit.Hash{1, 2, 3}}
	want := []audit.Entry{full, {Record: audit.Record{Sequence: 8, Kind: "LATER"}}}
	got, err := rpc.AuditEntries(rpc.AuditMessages(want))
	if err != nil || !reflect.DeepEqual(got, want) {
		t.Fatalf("%+v\nbecame\n%+v (%v)", want, got, err)
	}
	if _, err := rpc.AuditEntries([]*v1.AuditRecord{{Hash: "beef"}}); err == nil {
		t.Error("half a hash is accepted")
	}
}

func TestEachFieldOfAnAuditRecordIsHashedStoredAndSent(t *testing.T) {
	empty, _ := audit.Head{}.Next(new(audit.Record), nil)
	for field := range reflect.TypeFor[audit.Record]().Fields() {
		var want audit.Entry
		switch v := reflect.ValueOf(&want.Record).Elem().FieldByIndex(field.Index); {
		case v.CanInt():
			v.SetInt(1_800_000_000)
		case v.CanUint():
			v.SetUint(7)
		case v.Kind() == reflect.String:
			v.SetString("x")
		default:
			v.Set(reflect.ValueOf([]audit.Change{{Name: "n", From: "f", To: "t"}}))
		}
		if head, _ := (audit.Head{}).Next(&want.Record, nil); head.Hash == empty.Hash {
			t.Errorf("%s is not hashed: add it in internal/audit/encode.go", field.Name)
		}
		line, _ := audit.AppendLine(nil, &want)
		if got, err := audit.ParseLine(line); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s is lost in a file: add it in internal/audit/line.go", field.Name)
		}
		if got, err := rpc.AuditEntries(rpc.AuditMessages([]audit.Entry{want})); err != nil || !reflect.DeepEqual(got[0], want) {
			t.Errorf("%s is lost in an answer: add it in audit.proto and rpc/convert.go", field.Name)
		}
	}
}
