//go:build linux

package compare

import (
	"crypto/rand"
	"encoding/base64"
	"net"
	"strings"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"github.com/redis/rueidis"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// keyLife is how long Redis and the cache of rueidis keep a key: longer than a run.
const keyLife = time.Hour

// redis is one server without replicas or persistence, which has the signing key of each session under the key's id.
type redis struct {
	address string
	pid     int
	// empty is its resident memory before the first session.
	empty  float64
	writer rueidis.Client
}

func (s *site) startRedis() *redis {
	r := &redis{address: e2e.FreeAddress("127.0.0.1")}
	host, port, _ := net.SplitHostPort(r.address)
	args := []string{"--bind", host, "--dir", s.t.TempDir(), "--save", "", "--tracking-table-max-keys", "0"}
	if s.mode {
		args = append(args, "--port", "0", "--tls-port", port,
			"--tls-cert-file", s.server.Certificate, "--tls-key-file", s.server.Key, "--tls-ca-cert-file", s.server.CA)
	} else {
		args = append(args, "--port", port)
	}
	r.pid = s.spawn("redis-server", args...)
	r.writer = s.connect(r, rueidis.ClientOption{DisableCache: true})
	r.empty = resident(s.t, r.pid)
	return r
}

func (s *site) connect(r *redis, option rueidis.ClientOption) (c rueidis.Client) {
	option.InitAddress, option.TLSConfig, option.ForceSingleClient = []string{r.address}, s.peerTLS(), true
	testkit.Eventually(s.t, func() (err error) {
		c, err = rueidis.NewClient(option)
		return err
	})
	s.t.Cleanup(c.Close)
	return c
}

// claims are what Keyquorum's Verify returns too.
type claims struct {
	jwt.RegisteredClaims
	Session string `json:"sid"`
}

var parser = jwt.NewParser(jwt.WithValidMethods([]string{"HS256"}), jwt.WithExpirationRequired())

func keyID(token *jwt.Token) string {
	id, _ := token.Header["kid"].(string)
	return id
}

// issueLike stores a new key, and returns a token with the same header and claims that is signed with it.
func (r *redis) issueLike(token string) (string, error) {
	parsed, _, err := parser.ParseUnverified(token, &claims{})
	if err != nil {
		return "", err
	}
	key := make([]byte, 32)
	rand.Read(key)
	text := token[:strings.LastIndexByte(token, '.')]
	signature, err := jwt.SigningMethodHS256.Sign(text, key)
	if err != nil {
		return "", err
	}
	set := r.writer.B().Set().Key(keyID(parsed)).Value(rueidis.BinaryString(key)).Ex(keyLife).Build()
	return text + "." + base64.RawURLEncoding.EncodeToString(signature), r.writer.Do(background, set).Error()
}

// redisVerifier verifies tokens with golang-jwt and their keys from Redis.
type redisVerifier struct {
	rueidis.Client
	cached bool
}

func (r redisVerifier) key(token *jwt.Token) (any, error) {
	get := r.B().Get().Key(keyID(token))
	if r.cached {
		return r.DoCache(background, get.Cache(), keyLife).AsBytes()
	}
	return r.Do(background, get.Build()).AsBytes()
}

func (r redisVerifier) verify(s *session) error {
	var c claims
	if _, err := parser.ParseWithClaims(s.peers, &c, r.key); err != nil {
		return err
	}
	return s.belongsTo(c.Subject)
}
