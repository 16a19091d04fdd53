package e2e_test

import (
	"bytes"
	"fmt"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// A cluster uses all its features. Neither the network traffic, nor the disks, nor the nodes' output may contain anything with
// which one could act as a user, a caller or a node.
func TestACaptureHoldsNoSecret(t *testing.T) {
	testkit.Full(t)
	if !inOwnNetwork(t) {
		return
	}
	w := newWire(t)
	c := e2e.New(t, 3)
	for _, n := range c.Nodes {
		n.Flags = []string{"--keyring-interval", "1s", "--log-level", "debug"}
	}
	for _, n := range c.Nodes[1:] { // the first node keeps its whole log, which is read at the end
		n.Flags = append(n.Flags, "--snapshot-threshold", "40", "--trailing-logs", "5", "--snapshot-interval", "1s")
	}
	c.Found()
	s := &story{c: c, secrets: newSecrets(), copies: t.TempDir()}
	s.tell(t)
	for _, n := range c.Nodes {
		n.Terminate()
	}
	flows := w.stop(t)
	s.knows(t)
	checkPorts(t, w, c)
	seen := len(w.odd)
	for _, f := range flows {
		seen += len(f.data)
		for _, what := range s.secrets.in(f.data) {
			t.Errorf("what %s says to %s holds %s", f.from, f.to, what)
		}
	}
	for _, what := range s.secrets.in(w.odd) {
		t.Errorf("a frame that is neither TCP nor UDP holds %s", what)
	}
	for _, what := range s.secrets.in(s.printed) {
		t.Errorf("the command line prints %s", what)
	}
	t.Logf("the capture: %d frames, %d flows, %d bytes", w.frames, len(flows), seen)
	var disks, logs int
	for _, n := range c.Nodes {
		disks += s.secrets.files(t, n.Dir)
		logs += s.secrets.files(t, n.LogFile())
		if !strings.Contains(n.Log(), "leader") {
			t.Errorf("the log of %s has nothing in it", n.Name)
		}
	}
	disks += s.secrets.files(t, s.copies)
	t.Logf("data directories: %d bytes; logs: %d bytes", disks, logs)
	s.finds(t)
}

// story is a run of the cluster, with all the secrets in it.
type story struct {
	c       *e2e.Cluster
	secrets *secrets
	tokens  []string    // of users
	refresh []string    // of users
	logins  []fsm.Login // in the log
	api     []string    // of callers
	copies  string      // copies of data directories during the run
	printed []byte      // output of the command line
}

func (s *story) tell(t *testing.T) {
	t.Helper()
	api := s.c.Client()
	s.work(t, api)
	s.apiTokens(t, api)
	s.logIn(t)
	s.expiry(t, api)
	s.behind(t, api)
	s.rotateMaster(t, api)
	leader := s.c.Leader()
	leader.Kill()
	s.keep(t, leader)
	s.work(t, api)
	leader.Start()
	for _, n := range s.c.Nodes {
		n.AwaitReady()
	}
	s.refreshAndLogOut(t)
	s.cli(t, "audit")
	s.cli(t, "status")
	if res, err := api.AuditList(t.Context(), &v1.AuditServiceListRequest{}); err != nil || len(res.GetRecords()) == 0 { // they are on the wire then
		t.Errorf("%d audit records were read: %v", len(res.GetRecords()), err)
	}
}

// cli calls the cluster with the command line.
func (s *story) cli(t *testing.T, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testkit.Binary(t), append(args, "--addr", s.c.Leader().Addr())...)
	cmd.Env = s.c.Environ()
	out, err := cmd.CombinedOutput()
	if err != nil || len(out) == 0 {
		t.Errorf("%s: %v\n%s", strings.Join(args, " "), err, out)
	}
	s.printed = append(s.printed, out...)
}

// keep copies a node's disk now, since its files may be overwritten later. The node must not be running.
func (s *story) keep(t *testing.T, n *e2e.Node) {
	t.Helper()
	if err := os.CopyFS(filepath.Join(s.copies, n.Name), os.DirFS(n.Dir)); err != nil {
		t.Fatal(err)
	}
}

// issue issues a token, and verifies it at every running node.
func (s *story) issue(t *testing.T, api *rpcclient.Client, subject string) {
	t.Helper()
	token := issue(t, api, subject)
	s.tokens = append(s.tokens, token)
	for _, n := range s.c.Running() {
		testkit.Await(t, n.Name+" to accept a token", func() bool {
			res, err := n.API().Verify(t.Context(), &v1.VerifyRequest{Token: token})
			return err == nil && res.GetValid()
		})
	}
}

// work does what applications do, at each node.
func (s *story) work(t *testing.T, api *rpcclient.Client) {
	t.Helper()
	round := len(s.tokens)
	subject := func(i int) string { return fmt.Sprintf("user-%d-%d", round, i) }
	for i := range 12 {
		running := s.c.Running()
		s.issue(t, running[i%len(running)].API(), subject(i))
	}
	s.issue(t, api, subject(0))
	ctx := t.Context()
	var err error
	testkit.Await(t, "keys to be rotated, and sessions to end", func() bool {
		_, err = api.Rotate(ctx, &v1.RotateRequest{User: subject(1)})
		if err == nil {
			_, err = api.Revoke(ctx, &v1.RevokeRequest{User: subject(2)})
		}
		if err == nil {
			_, err = api.Revoke(ctx, &v1.RevokeRequest{Token: &s.tokens[round+3]})
		}
		if err == nil {
			_, err = api.VerifyBatch(ctx, &v1.VerifyBatchRequest{Tokens: s.tokens})
		}
		return err == nil
	})
	for i := range 4 {
		s.issue(t, api, subject(i))
	}
}

// apiTokens creates an API token, uses it at each node instead of a certificate, and revokes it with another one.
func (s *story) apiTokens(t *testing.T, api *rpcclient.Client) {
	t.Helper()
	made, err := api.CreateAPIToken(t.Context(), &v1.CreateAPITokenRequest{
		Name: "a gateway's", Roles: []v1.APIToken_Role{v1.APIToken_VERIFIER, v1.APIToken_ISSUER}, NeverExpires: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	another, err := api.CreateAPIToken(t.Context(), &v1.CreateAPITokenRequest{Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true})
	if err != nil {
		t.Fatal(err)
	}
	s.api = append(s.api, made.GetToken(), another.GetToken())
	onlyCA := rpcclient.WithTLS(rpcclient.TLSFiles{CA: s.c.CA().File})
	for i, n := range s.c.Nodes {
		bearer := s.c.ClientOf([]string{n.Addr()}, onlyCA, rpcclient.WithAPIToken(made.GetToken()), rpcclient.InOrder())
		s.issue(t, bearer, fmt.Sprint("bearer-", i))
		if _, err := bearer.Verify(t.Context(), &v1.VerifyRequest{Token: s.tokens[0]}); err != nil {
			t.Error(err)
		}
		bearer.Close()
	}
	operator := s.c.ClientOf([]string{s.c.Nodes[0].Addr()}, onlyCA, rpcclient.WithAPIToken(another.GetToken()))
	defer operator.Close()
	if _, err := operator.RevokeAPIToken(t.Context(), &v1.RevokeAPITokenRequest{Id: made.GetId()}); err != nil {
		t.Error(err)
	}
}

// expiry waits until a key is rotated because its token has expired.
func (s *story) expiry(t *testing.T, api *rpcclient.Client) {
	t.Helper()
	res, err := api.Issue(t.Context(), &v1.IssueRequest{User: "brief", Ttl: durationpb.New(time.Second)})
	if err != nil {
		t.Fatal(err)
	}
	s.tokens = append(s.tokens, res.GetToken())
	first := s.activeKey(t, api, "brief")
	testkit.Await(t, "a key to be rotated at an expiry", func() bool { return s.activeKey(t, api, "brief") != first })
}

func (s *story) activeKey(t *testing.T, api *rpcclient.Client, subject string) string {
	t.Helper()
	var id string
	testkit.Await(t, "the keys of "+subject, func() bool { // the node that is asked may be a little behind
		res, err := api.ListSessions(t.Context(), &v1.SessionServiceListRequest{PageSize: 1000})
		for _, one := range res.GetSessions() {
			if one.GetUser() == subject {
				id = one.GetKeyId()
			}
		}
		return err == nil
	})
	return id
}

// behind lets a node miss so many entries that it needs a snapshot.
func (s *story) behind(t *testing.T, api *rpcclient.Client) {
	t.Helper()
	leader, behind := s.c.Nodes[1], s.c.Nodes[2]
	testkit.Await(t, leader.Name+" to lead", func() bool {
		_, _ = api.TransferLeadership(t.Context(), &v1.TransferLeadershipRequest{Node: leader.Name})
		return s.c.Leader() == leader
	})
	behind.Kill()
	s.keep(t, behind)
	for missed := range 45 {
		s.issue(t, api, fmt.Sprint("missed-", missed))
	}
	before, had := newestSnapshot(t, leader).index, newestSnapshot(t, behind).index
	testkit.Await(t, "the log to be compacted", func() bool {
		s.issue(t, api, "missed")
		return newestSnapshot(t, leader).index > before
	})
	behind.Start()
	behind.AwaitReady()
	testkit.Await(t, behind.Name+" to be sent a snapshot", func() bool { return newestSnapshot(t, behind).index > had })
	if !strings.Contains(behind.Log(), "nstalled remote snapshot") {
		t.Errorf("%s was not sent a snapshot", behind.Name)
	}
}

// rotateMaster rotates the master key: all keys are sealed under a new one, and the old one is retired.
func (s *story) rotateMaster(t *testing.T, api *rpcclient.Client) {
	t.Helper()
	before, err := api.KeyringStatus(t.Context())
	if err != nil || len(before.GetMasterKeys()) != 1 {
		t.Fatalf("the keyring is %v, %v", before, err)
	}
	old := before.GetMasterKeys()[0].GetId()
	s.cli(t, "keyring", "rotate", s.c.Keyring())
	testkit.Await(t, "all keys to be sealed anew", func() bool {
		status, err := api.KeyringStatus(t.Context())
		if err != nil || status.GetKeysToRewrap() > 0 || len(status.GetMasterKeys()) != 2 {
			return false
		}
		return !slices.ContainsFunc(status.GetMasterKeys(), func(k *v1.MasterKey) bool { return k.GetId() == old && k.GetKeys() > 0 }) &&
			slices.ContainsFunc(status.GetMasterKeys(), func(k *v1.MasterKey) bool { return k.GetId() != old && k.GetKeys() > 0 })
	})
	if _, err := api.RetireMasterKey(t.Context(), &v1.RetireMasterKeyRequest{MasterKey: old}); err != nil {
		t.Error(err)
	}
}

// checkPorts checks that the capture contains the traffic of all ports of the nodes.
func checkPorts(t *testing.T, w *wire, c *e2e.Cluster) {
	t.Helper()
	for _, p := range []struct {
		kind    string
		udp     bool
		address func(*e2e.Node) string
	}{
		{"RPC", false, (*e2e.Node).Addr},
		{"Raft", false, (*e2e.Node).RaftAddr},
		{"gossip by TCP", false, (*e2e.Node).GossipAddr},
		{"gossip by UDP", true, (*e2e.Node).GossipAddr},
	} {
		var sum int64
		for _, n := range c.Nodes {
			port := netip.MustParseAddrPort(p.address(n)).Port()
			if w.ports[portKey{p.udp, port}] == 0 {
				t.Errorf("the capture has nothing of the port of %s for %s", n.Name, p.kind)
			}
			sum += w.ports[portKey{p.udp, port}]
		}
		t.Logf("%-14s %9d bytes", p.kind, sum)
	}
}

// finds tests the search itself: it sends each secret over the network in two segments, and writes it to a file. The search has
// to find all of them.
func (s *story) finds(t *testing.T) {
	t.Helper()
	var texts []string
	for text := range s.secrets.what {
		texts = append(texts, text)
	}
	slices.Sort(texts)
	w := newWire(t)
	sendInHalves(t, texts)
	onWire := make(map[string]bool)
	for _, f := range w.stop(t) {
		for _, what := range s.secrets.in(f.data) {
			onWire[what] = true
		}
	}
	planted := []byte("....")
	kinds := make(map[string]bool)
	for _, text := range texts {
		kinds[s.secrets.what[text]] = true
		planted = append(append(planted, text...), '.')
		if n := len(s.secrets.in([]byte("." + text + "."))); n == 0 {
			t.Errorf("%s, planted, is not found", s.secrets.what[text])
		}
	}
	if len(onWire) != len(kinds) {
		t.Errorf("of %d kinds of planted secrets, %d are found in a capture", len(kinds), len(onWire))
	}
	if n := len(s.secrets.in(planted)); n < len(texts) {
		t.Errorf("of %d planted secrets, %d are found in a file", len(texts), n)
	}
}

// sendInHalves sends each text over a connection in two segments.
func sendInHalves(t *testing.T, texts []string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	got := make(chan int64, 1)
	go func() {
		conn, err := l.Accept()
		if err != nil {
			got <- 0
			return
		}
		defer conn.Close()
		n, _ := new(bytes.Buffer).ReadFrom(conn)
		got <- n
	}()
	conn, err := net.Dial("tcp", l.Addr().String()) // Go disables Nagle's algorithm by default
	if err != nil {
		t.Fatal(err)
	}
	for _, text := range texts {
		half := len(text) / 2
		conn.Write([]byte(text[:half]))
		conn.Write([]byte(text[half:]))
	}
	conn.Close()
	if n := <-got; n == 0 {
		t.Fatal("nothing was received")
	}
}

// The same capture of nodes without TLS shows tokens. This proves that the search would find them.
func TestACaptureOfInsecureNodesShowsTokens(t *testing.T) {
	testkit.Full(t)
	if !inOwnNetwork(t) {
		return
	}
	w := newWire(t)
	c := e2e.NewInsecure(t, 3)
	c.Found()
	s := newSecrets()
	for i, n := range c.Nodes {
		token := issue(t, n.API(), fmt.Sprint("user-", i))
		s.text(t, "a user's token", token)
		s.text(t, fmt.Sprintf("the signature of what n%d issued", i+1), token[strings.LastIndex(token, ".")+1:])
		for _, n := range c.Nodes {
			n.API().Verify(t.Context(), &v1.VerifyRequest{Token: token})
		}
	}
	for _, n := range c.Nodes {
		n.Kill()
	}
	found := make(map[string]bool)
	for _, f := range w.stop(t) {
		for _, what := range s.in(f.data) {
			found[what] = true
		}
	}
	if len(found) != 1+len(c.Nodes) {
		t.Errorf("the capture shows %v", found)
	}
}
