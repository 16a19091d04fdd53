//go:build linux

package compare

import (
	"crypto/rand"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"os"
	"path/filepath"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/process"
)

// authServer is what a proxy asks about each request.
type authServer struct {
	lines []line
	path  string
	// passed is the status for a valid cookie, and userHeader then has the user.
	passed     int
	userHeader string
}

func (a authServer) passes(caller int, cookies, user string) error {
	got, err := a.lines[caller%len(a.lines)].ask(a.path, cookies, "")
	if err != nil {
		return err
	}
	if got.status != a.passed {
		return fmt.Errorf("%s has the status %d for %s", a.path, got.status, user)
	}
	return (&session{user: user}).belongsTo(got.header.Get(a.userHeader))
}

func (a authServer) refuses(cookies string) error {
	got, err := a.lines[0].ask(a.path, cookies, "")
	if err != nil {
		return err
	}
	return got.refuses()
}

func (s *site) startGateway(callers int) authServer {
	address := e2e.FreeAddress("127.0.0.1")
	cmd := process.Command(testkit.Binary(s.t), "gateway", "--refresh", "--listen", address)
	cmd.Env = s.cluster.Environ()
	s.start("gateway", cmd).AwaitPort(address)
	return authServer{s.lines(address, callers), "/auth", http.StatusOK, "X-Auth-User"}
}

// startOAuth2Proxy returns the server, and a cookie for the user of each session. Users log in with passwords, so
// sessions are small, as they have no provider's tokens, and no provider is ever asked. Like the gateway, it logs no
// requests.
func (s *site) startOAuth2Proxy(callers int, all []session) (authServer, []string) {
	password := rand.Text()
	hash := sha1.Sum([]byte(password)) // the only quick hash of htpasswd; logins are not measured
	var users []byte
	for _, a := range all {
		users = fmt.Appendf(users, "%s:{SHA}%s\n", a.user, base64.StdEncoding.EncodeToString(hash[:]))
	}
	file, address := filepath.Join(s.t.TempDir(), "htpasswd"), e2e.FreeAddress("127.0.0.1")
	check(s.t, os.WriteFile(file, users, 0o600))
	nobody := "http://" + e2e.FreeAddress("127.0.0.1")
	s.start("oauth2-proxy", process.Command(*oauth2Proxy,
		"--http-address", address, "--set-xauthrequest", "--request-logging=false", "--auth-logging=false",
		"--session-store-type", "redis", "--redis-connection-url", fmt.Sprintf("redis://%s?pool_size=%d", s.redis.address, callers),
		"--cookie-secret", (rand.Text() + rand.Text())[:32], "--htpasswd-file", file, "--email-domain", "*",
		"--provider", "github", "--client-id", "unused", "--client-secret", "unused",
		"--login-url", nobody, "--redeem-url", nobody, "--validate-url", nobody,
	)).AwaitPort(address)
	server := authServer{s.lines(address, callers), "/oauth2/auth", http.StatusAccepted, "X-Auth-Request-User"}
	cookies := make([]string, len(all))
	s.prepare(callers, len(all), func(i int) error {
		b := browser{user: all[i].user}
		err := b.post(&server.lines[i%callers], "/oauth2/sign_in", "username="+b.user+"&password="+password, http.StatusFound)
		cookies[i] = b.cookies
		return err
	})
	return server, cookies
}

// authorizing measures the processor time that all servers of a side need to answer a proxy's question.
func (s *site) authorizing(n int) []result {
	const callers = 64
	if *oauth2Proxy == "" || s.mode {
		s.t.Logf("%s: left out, as it needs -oauth2-proxy, which \"make compare\" builds, and runs only without TLS", s.row)
		return nil
	}
	all := s.grow(n)
	gateway, ourCookies := s.startGateway(callers), make([]string, n)
	for i := range all {
		ourCookies[i] = all[i].cookies()
	}
	peer, theirCookies := s.startOAuth2Proxy(callers, all)
	asking := func(server authServer, cookies []string, valid string) side {
		s.prepare(callers, 3*n, func(i int) error { return server.passes(i, cookies[i%n], all[i%n].user) })
		s.prepare(1, 1, func(int) error { return server.refuses(forged(valid)) })
		return always(func(i int) error {
			k := mathrand.IntN(n)
			return server.passes(i, cookies[k], all[k].user)
		})
	}
	our, their := s.byTurns(load{callers, unlimited, *turnTime},
		asking(gateway, ourCookies, all[0].accessCookie()), asking(peer, theirCookies, theirCookies[0]))
	return []result{{
		what: "The gateway's /auth, processor time of all servers", peer: "oauth2-proxy with one Redis", cost: "µs",
		ours: our.timeOf("gateway", "leader", "followers"), theirs: their.timeOf("oauth2-proxy", "redis-server"),
		note: fmt.Sprintf("Without the nodes and Redis, the gateway needs %s µs for a request, and oauth2-proxy %s µs.",
			rounded(our.processor["gateway"].median(), 3), rounded(their.processor["oauth2-proxy"].median(), 3)),
	}}
}

// timeOf returns the processor time that some processes together have used for each call.
func (s score) timeOf(names ...string) score {
	sum := make(sample, len(s.figures))
	for _, name := range names {
		for turn, used := range s.processor[name] {
			sum[turn] += used
		}
	}
	return score{figures: sum}
}
