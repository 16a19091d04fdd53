package members

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
)

// Purposes of the proofs by which nodes show each other that they hold the master keyring.
const (
	proofJoin      = "join"      // from a node that asks to be admitted: bound to its record and a challenge
	proofAdmit     = "admit"     // from the one that admitted it: bound to that one's id and nonce
	proofRemoved   = "removed"   // from a leader that does not admit who was removed: bound as above
	proofDuplicate = "duplicate" // from a leader that finds another process under the same id: bound as above
)

// joinText is what a node proves when it asks to be admitted: its whole record, and a challenge of the receiver's. So nobody can
// change a member's record with a proof that was recorded.
func joinText(m fsm.Member, challenge []byte) string {
	return boundText(fmt.Sprintf("%q %q %q %q %q %q %d %t",
		m.ID, m.Name, m.Region, m.RPCAddress, m.RaftAddress, m.Version, m.Format, m.Replica), challenge)
}

// boundText combines the text of a proof with a value that makes it valid only once.
func boundText(text string, once []byte) string { return fmt.Sprintf("%s %x", text, once) }

// challenges makes and checks the challenges that proofs are bound to. A challenge is an expiry time and a MAC of it, under a key
// that only this process has. So none has to be stored.
type challenges struct {
	key  [sha256.Size]byte
	mono func() time.Duration
}

// challengeLife is how long a challenge is valid.
const challengeLife = 10 * time.Second

const challengeLen = 8 + sha256.Size

func newChallenges(mono func() time.Duration) *challenges {
	c := &challenges{mono: mono}
	_, _ = rand.Read(c.key[:]) // never fails: crypto/rand
	return c
}

// new returns a challenge.
func (c *challenges) new() []byte {
	return c.authenticated(binary.BigEndian.AppendUint64(nil, uint64(c.mono()+challengeLife)))
}

// authenticated appends the MAC.
func (c *challenges) authenticated(until []byte) []byte {
	mac := hmac.New(sha256.New, c.key[:])
	mac.Write(until)
	return mac.Sum(until)
}

// check returns an error if this process did not make the challenge, or it has expired.
func (c *challenges) check(challenge []byte) error {
	if len(challenge) != challengeLen || !hmac.Equal(challenge, c.authenticated(append([]byte(nil), challenge[:8]...))) {
		return fmt.Errorf("%w: it was not issued by this process: request a new one", fault.ErrChallenge)
	}
	if until := time.Duration(binary.BigEndian.Uint64(challenge[:8])); c.mono() > until {
		return fmt.Errorf("%w: it is older than %s: ask for another", fault.ErrChallenge, challengeLife)
	}
	return nil
}
