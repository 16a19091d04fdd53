package main

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1/keyquorumv1connect"
)

// removals is a cluster that responds to Remove with the text that it was sent.
type removals struct {
	keyquorumv1connect.UnimplementedClusterServiceHandler
}

func (removals) Members(context.Context, *v1.MembersRequest) (*v1.MembersResponse, error) {
	return &v1.MembersResponse{Members: []*v1.Member{
		{NodeId: "id-1", Name: "n1"}, {NodeId: "id-2", Name: "twin"}, {NodeId: "id-3", Name: "twin"},
	}}, nil
}

func (removals) Remove(_ context.Context, req *v1.RemoveRequest) (*v1.RemoveResponse, error) {
	return &v1.RemoveResponse{NodeId: req.GetNode()}, nil
}

// A request with a name that arrives late would remove the member's replacement.
func TestRemoveSendsTheIDOfTheOnlyMemberWithAName(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(removals{}))
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	for typed, sent := range map[string]string{"n1": "id-1", "id-2": "id-2", "twin": "twin", "unknown": "unknown"} {
		wants(t, at(t, s.URL).must(0, "remove", typed, "--json").out, `"`+sent+`"`)
	}
}

func TestRemoveMarksTheNodeInTheClustersFolder(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mux.Handle(keyquorumv1connect.NewClusterServiceHandler(removals{}))
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	client, err := rpcclient.New([]string{s.URL})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	for typed, want := range map[string][]string{"n1": {"n1.removed"}, "id-1": {"n1.removed"}, "id-2": nil, "unknown": nil} {
		dir := filepath.Join(t.TempDir(), "cluster")
		sh := &shell{t: t}
		sh.must(0, "setup", dir, "--node", "n1=n1.invalid", "--node", "twin=twin.invalid")
		remove := admin.Remove{Node: typed, Cluster: cli.Cluster{Client: client}}
		remove.TLSKey = filepath.Join(dir, "operator", "tls.key")
		err := remove.Run(t.Context(), sh.session(io.Discard, io.Discard))
		got := slices.DeleteFunc(filesIn(dir), func(name string) bool { return filepath.Ext(name) != ".removed" })
		if err != nil || !slices.Equal(got, want) {
			t.Errorf("%s: marked %q, %v", typed, got, err)
		}
	}
}
