package token

import (
	"crypto/hmac"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/secret"
)

// Challenge is what a device signs to refresh. Its text is SECONDS.PROOFS.MAC, where clients read the first part.
type Challenge struct {
	// Made is in whole seconds.
	Made time.Time
	// Proofs is the number of proofs that the session had accepted.
	Proofs uint64
}

// Sign returns the text, with 128 bits of a MAC under the session's secret. The MAC covers the cluster's id, because a
// cluster that is recovered from a backup has the same secret, and an earlier number of proofs.
func (c Challenge) Sign(cluster string, key *secret.Key) string {
	text := fmt.Sprintf("%d.%d.", c.Made.Unix(), c.Proofs)
	return text + base64url.EncodeToString(derive(key, forChallenge, text+cluster)[:16])
}

// OpenChallenge returns false unless Sign has returned raw for this cluster and secret.
func OpenChallenge(raw, cluster string, key *secret.Key) (Challenge, bool) {
	seconds, rest, _ := strings.Cut(raw, ".")
	count, _, _ := strings.Cut(rest, ".")
	made, _ := strconv.ParseInt(seconds, 10, 64) // the comparison refuses all but numbers as Sign writes them
	proofs, _ := strconv.ParseUint(count, 10, 64)
	c := Challenge{Made: time.Unix(made, 0), Proofs: proofs}
	return c, hmac.Equal([]byte(raw), []byte(c.Sign(cluster, key)))
}
