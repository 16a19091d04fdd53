package e2e_test

import (
	"bufio"
	"bytes"
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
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

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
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

// knows collects all secrets. The nodes must have ended.
func (s *story) knows(t *testing.T) {
	t.Helper()
	for _, token := range s.tokens {
		s.secrets.text(t, "a user's token", token)
		s.secrets.text(t, "a user's token's signature", token[strings.LastIndex(token, ".")+1:])
	}
	for _, token := range s.api {
		encoded := token[len(token)-base64.RawURLEncoding.EncodedLen(32):]
		raw, err := base64.RawURLEncoding.DecodeString(encoded)
		if err != nil {
			t.Fatal(err)
		}
		s.secrets.text(t, "an API token", token)
		s.secrets.bytes(t, "an API token's secret", raw)
	}
	s.knowsKeyring(t)
	s.knowsTLSKeys(t)
	keys := s.userKeys(t)
	for _, key := range keys {
		s.secrets.bytes(t, "a user's key", key)
	}
	s.checkSigned(t, keys)
	t.Logf("searched for: %d tokens, %d API tokens, %d users' keys; in all %d texts", len(s.tokens), len(s.api), len(keys), len(s.secrets.what))
}

func (s *story) knowsKeyring(t *testing.T) {
	t.Helper()
	text, err := os.ReadFile(s.c.Keyring())
	var file struct {
		Keyset struct {
			Key []struct {
				KeyData struct{ Value []byte } `json:"keyData"`
			} `json:"key"`
		} `json:"keyset"`
		GossipKey []byte `json:"gossipKey"`
	}
	if err == nil {
		err = json.Unmarshal(text, &file)
	}
	if err != nil || len(file.Keyset.Key) != 2 || len(file.GossipKey) != seal.GossipKeySize {
		t.Fatalf("the keyring has %d master keys and a gossip key of %d bytes: %v", len(file.Keyset.Key), len(file.GossipKey), err)
	}
	for _, k := range file.Keyset.Key {
		master := leaves(k.KeyData.Value, 32)
		if len(master) != 1 {
			t.Fatalf("a master key has %d parts of 32 bytes", len(master))
		}
		s.secrets.bytes(t, "a master key", master[0])
	}
	s.secrets.bytes(t, "the gossip key", file.GossipKey)
}

// leaves returns all fields with the given length in a protobuf message, and in the messages inside it.
func leaves(b []byte, length int) [][]byte {
	var found [][]byte
	for len(b) > 0 {
		_, kind, n := protowire.ConsumeTag(b)
		if n < 0 {
			return nil
		}
		b = b[n:]
		if n = protowire.ConsumeFieldValue(1, kind, b); n < 0 {
			return nil
		}
		if kind == protowire.BytesType {
			value, _ := protowire.ConsumeBytes(b)
			if len(value) == length {
				found = append(found, value)
			} else {
				found = append(found, leaves(value, length)...)
			}
		}
		b = b[n:]
	}
	return found
}

func (s *story) knowsTLSKeys(t *testing.T) {
	t.Helper()
	files := []string{filepath.Join(filepath.Dir(s.c.CA().File), certs.CAKeyFile), s.c.Env()["KEYQUORUM_TLS_KEY"]}
	for _, n := range s.c.Nodes {
		files = append(files, n.Certificate().Key)
	}
	for _, path := range files {
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		block, _ := pem.Decode(text)
		parsed, err := x509.ParsePKCS8PrivateKey(block.Bytes)
		if err != nil {
			t.Fatal(err)
		}
		raw, err := parsed.(*ecdsa.PrivateKey).Bytes()
		if err != nil {
			t.Fatal(err)
		}
		s.secrets.bytes(t, "a private key of TLS", raw)
		for _, line := range strings.Split(string(text), "\n")[1:3] { // the third line has only the public key
			s.secrets.text(t, "a private key of TLS, in PEM", line)
		}
	}
}

// userKeys returns all keys that users ever had, decrypted: those in the whole log, and those in the snapshots.
func (s *story) userKeys(t *testing.T) [][]byte {
	t.Helper()
	keyring, err := seal.File(s.c.Keyring()).Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	all := make(map[string]bool)
	open := func(subject string, random uint64, sealed []byte) {
		key, err := keyring.Open(subject, random, sealed)
		if err != nil {
			t.Fatal(err)
		}
		all[string(key.Bytes())] = true
	}
	logged := s.logged(t, open)
	s.knowsLogins(t, keyring)
	for _, n := range s.c.Nodes[1:] {
		f, err := os.Open(newestSnapshot(t, n).file)
		if err != nil {
			t.Fatal(err)
		}
		content := bufio.NewReader(f)
		_, _ = content.ReadString('\n') // it repeats meta.json
		view, err := fsm.ReadSnapshot(content)
		f.Close()
		if err != nil || view.SessionCount() == 0 {
			t.Fatalf("the snapshot of %s: %v", n.Name, err)
		}
		for _, one := range view.SessionsAfter("", "", view.SessionCount()) {
			for _, k := range []*fsm.Key{&one.Active, one.Old} {
				if k != nil && !one.Dormant() {
					open(one.User(), k.ID.Random, k.Sealed)
				}
			}
		}
	}
	if len(all) != logged {
		t.Errorf("the snapshots have %d keys that the log has not", len(all)-logged)
	}
	var keys [][]byte
	for key := range all {
		keys = append(keys, []byte(key))
	}
	return keys
}

// logged decrypts all keys in the log of the first node, which is complete, and returns their number.
func (s *story) logged(t *testing.T, open func(subject string, random uint64, sealed []byte)) int {
	t.Helper()
	copied := t.TempDir()
	for _, name := range []string{"raft.db", "raft.db.journal"} {
		content, err := os.ReadFile(filepath.Join(s.c.Nodes[0].Dir, name))
		if err == nil {
			err = os.WriteFile(filepath.Join(copied, name), content, 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	store, err := datadir.OpenStore(filepath.Join(copied, "raft.db"), datadir.StoreOptions{})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	first, err1 := store.FirstIndex()
	last, err2 := store.LastIndex()
	if err1 != nil || err2 != nil || first != 1 {
		t.Fatalf("the log is from %d to %d: %v, %v", first, last, err1, err2)
	}
	seen := make(map[uint64]bool)
	take := func(subject string, c *fsm.Candidate) {
		if c != nil {
			seen[c.Random] = true
			open(subject, c.Random, c.Sealed)
		}
	}
	for i := first; i <= last; i++ {
		var l raft.Log
		if err := store.GetLog(i, &l); err != nil {
			t.Fatal(err)
		}
		if l.Type != raft.LogCommand {
			continue
		}
		entry, err := fsm.DecodeEntry(l.Data)
		if err != nil {
			t.Fatal(err)
		}
		for _, command := range entry.Commands {
			s.takeKeys(command.Op, take)
		}
	}
	return len(seen)
}

// takeKeys calls take with each signing key in an operation, and keeps the logins for their secrets.
func (s *story) takeKeys(op fsm.Op, take func(user string, c *fsm.Candidate)) {
	switch op := op.(type) {
	case fsm.Issue:
		take(op.User, op.Candidate)
	case fsm.Login:
		take(op.User, &op.Candidate)
		s.logins = append(s.logins, op)
	case fsm.Refresh:
		take(op.User, op.Candidate)
	case fsm.Rotate:
		take(op.User, &op.Candidate)
	case fsm.Expire:
		for _, item := range op.Items {
			take(item.User, item.Candidate)
		}
	case fsm.Rewrap:
		for _, item := range op.Items {
			if !slices.ContainsFunc(s.logins, func(l fsm.Login) bool { return l.Secret.Random == item.Key.Random }) {
				take(item.User, &fsm.Candidate{Random: item.Key.Random, Sealed: item.Sealed})
			}
		}
	}
}

// checkSigned checks that the decrypted keys are those with which the tokens are signed.
func (s *story) checkSigned(t *testing.T, keys [][]byte) {
	t.Helper()
	for _, token := range s.tokens {
		dot := strings.LastIndex(token, ".")
		signature, err := base64.RawURLEncoding.DecodeString(token[dot+1:])
		if err != nil || !slices.ContainsFunc(keys, func(key []byte) bool {
			mac := hmac.New(sha256.New, key)
			mac.Write([]byte(token[:dot]))
			return hmac.Equal(mac.Sum(nil), signature)
		}) {
			t.Fatalf("none of %d keys has signed a token: %v", len(keys), err)
		}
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
