package main

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/auditfile"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// keeper is a node with a list of members and a chain of audit records.
type keeper struct {
	keyquorumv1connect.UnimplementedClusterServiceHandler
	keyquorumv1connect.UnimplementedAuditServiceHandler

	id      string
	members []*v1.Member
	mu      sync.Mutex
	chain   []audit.Entry
	// next, if set, replaces the chain after a request for a record that the chain does not have.
	next []audit.Entry
	// unstored is how many records at the end of the chain are not in the node's files.
	unstored int
}

func (k *keeper) handler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(k))
	mux.Handle(keyquorumv1connect.NewAuditServiceHandler(k))
	return mux
}

// serve runs the node on a free port of loopback, and returns HOST:PORT.
func (k *keeper) serve(t *testing.T) string {
	t.Helper()
	s := httptest.NewServer(k.handler())
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

func (k *keeper) Members(context.Context, *v1.MembersRequest) (*v1.MembersResponse, error) {
	return &v1.MembersResponse{Members: k.members}, nil
}

func (k *keeper) Head(context.Context, *v1.AuditServiceHeadRequest) (*v1.AuditServiceHeadResponse, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	last := k.chain[len(k.chain)-1]
	return &v1.AuditServiceHeadResponse{NodeId: k.id, Sequence: last.Sequence, Hash: last.Hash.String()}, nil
}

func (k *keeper) List(_ context.Context, r *v1.AuditServiceListRequest) (*v1.AuditServiceListResponse, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	from := min(int(r.GetFrom())-1, len(k.chain)-k.unstored)
	upTo := min(from+cmp.Or(int(r.GetPageSize()), 3), len(k.chain)-k.unstored)
	found := k.chain[from:upTo]
	if len(found) == 0 && k.next != nil {
		k.chain = k.next
	}
	return &v1.AuditServiceListResponse{Records: rpc.AuditMessages(found)}, nil
}

// history returns a chain of eight records. Those from the given number on differ from the real ones; 9 means none.
func history(from int) []audit.Entry {
	var head audit.Head
	var all []audit.Entry
	for i := 1; i <= 8; i++ {
		e := audit.Entry{Record: audit.Record{Sequence: uint64(i), Position: uint64(i), Kind: audit.KeyRotated, Subject: "alice", Actor: "login"}}
		if i >= from {
			e.Actor = "another"
		}
		head, _ = head.Next(&e.Record, nil)
		e.Hash = head.Hash
		all = append(all, e)
	}
	return all
}

// filesOf writes a chain to files as a node does, and returns the directory.
func filesOf(t *testing.T, chain []audit.Entry) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "audit")
	s, err := auditfile.Open(dir, auditfile.Options{MaxSize: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Append(audit.Head{}, chain); err != nil {
		t.Fatal(err)
	}
	return dir
}

// keepers runs nodes with these chains. They know each other. id-1 has the name n1, and so on.
func keepers(t *testing.T, chains ...[]audit.Entry) []*keeper {
	t.Helper()
	var all []*keeper
	var members []*v1.Member
	for i, chain := range chains {
		k := &keeper{id: fmt.Sprint("id-", i+1), chain: chain}
		all = append(all, k)
		members = append(members, memberAt(k.id, k.serve(t)))
	}
	for _, k := range all {
		k.members = members
	}
	return all
}

// memberAt returns a member. The name of id-1 is n1, and so on.
func memberAt(id, address string) *v1.Member {
	return &v1.Member{NodeId: id, Name: strings.Replace(id, "id-", "n", 1), RpcAddress: address, Role: v1.Member_VOTER}
}

func TestAuditVerifyNamesTheFirstWrongRecord(t *testing.T) {
	k := keepers(t, history(9), history(9), history(9))
	sh, whole := at(t, k[0].members[0].GetRpcAddress()), filesOf(t, history(9))
	head := "8:" + k[0].chain[7].Hash.String()
	wants(t, sh.must(0, "audit", "verify", whole).out, "good: audit records 1 to 8\n  head  "+head+"\n")
	wants(t, sh.must(0, "audit", "verify", whole, "--json").out, `{"good":true,"first":1,"last":8,"head":"`+head+`"}`)

	rewritten := filesOf(t, history(5))
	wants(t, sh.must(1, "audit", "verify", rewritten).out, "bad: audit record 5 differs from the record that a majority of the members has", "  next  ")
	wants(t, sh.must(1, "audit", "verify", rewritten, "--json").out, `{"good":false,"first":1,"last":8,"record":5,"fault":"audit record 5 `)
}

func TestAuditVerifyComparesWithTheMajority(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	k := keepers(t, history(9), history(5), history(9))
	for _, m := range k[0].members {
		wants(t, at(t, m.GetRpcAddress()).must(0, "audit", "verify", filesOf(t, history(9))).out, "good: ")
		wants(t, at(t, m.GetRpcAddress()).must(1, "audit", "verify", filesOf(t, history(5))).out, "bad: audit record 5 ")
	}
	k[0].members[2].RpcAddress = strings.TrimPrefix(nobody(), "http://")
	wants(t, at(t, k[0].members[0].GetRpcAddress()).must(3, "audit", "verify", filesOf(t, history(9))).errors,
		"no majority of the members agrees on audit record 8; n1: ", "; n2: ", "; n3: ", "connection refused")
}

func TestAuditVerifyFindsRecordsThatTheClusterDoesNotHave(t *testing.T) {
	t.Parallel() // it waits as long as members may need to write their last records
	k := keepers(t, history(9)[:6], history(9)[:6], history(9)[:6])
	wants(t, at(t, k[0].members[0].GetRpcAddress()).must(1, "audit", "verify", filesOf(t, history(9))).out, "bad: audit record 7 ")
}

// A running member may not have written the last records yet.
func TestAuditVerifyWaitsForTheLastRecordsOfTheMembers(t *testing.T) {
	k := keepers(t, history(9), history(9)[:7], history(9)[:7])
	k[1].next, k[2].next = history(9), history(9)
	at(t, k[0].members[0].GetRpcAddress()).must(0, "audit", "verify", filesOf(t, history(9)))
}

func TestAuditVerifyAgainstAHeadThatTheOperatorKept(t *testing.T) {
	files, other, alone := filesOf(t, history(9)), filesOf(t, history(3)), at(t, nobody())
	kept := "--head=6:" + history(9)[5].Hash.String()
	wants(t, alone.must(0, "audit", "verify", files, kept).out, "good: audit records 1 to 8\n")
	wants(t, alone.must(1, "audit", "verify", other, kept).out, "bad: audit record 6 does not have the hash in --head")
	for _, bad := range []string{"6", "x:00", "6:00", "0:" + history(9)[5].Hash.String()} {
		wants(t, alone.must(2, "audit", "verify", files, "--head", bad).errors, "--head: ")
	}
}

func TestAuditVerifyTakesAWildcardAfterRetention(t *testing.T) {
	chain := history(9)
	dir := filesOf(t, chain[:4])
	s, err := auditfile.Open(dir, auditfile.Options{MaxSize: 1, Keep: 1})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Append(chain[3].Head(), chain[4:]); err != nil {
		t.Fatal(err)
	}
	files, _ := filepath.Glob(filepath.Join(dir, "[^.]*")) // as a shell expands *
	sh := at(t, keepers(t, chain)[0].members[0].GetRpcAddress())
	wants(t, sh.must(0, append([]string{"audit", "verify", "--partial"}, files...)...).out, "good: audit records 5 to 8")
}
