package e2e_test

import (
	"bufio"
	"crypto/ecdsa"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/datadir"
	"github.com/keyquorum/keyquorum/internal/seal"
)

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
