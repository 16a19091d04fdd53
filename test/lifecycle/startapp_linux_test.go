package lifecycle

import (
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

// callApp is a command that calls the application API at the socket in the variables.
func callApp(name, body string) string {
	return `curl -sSN --fail-with-body --noproxy '*' --unix-socket "${KEYQUORUM_APP_URL#unix:}" ` +
		`-H "Authorization: Bearer $KEYQUORUM_APP_SECRET" http://localhost/v1/` + name + ` -d "` + body + `"`
}

var (
	logInAtApp = callApp("login", `{\"user\":\"eve\"}`)
	verifyApp  = callApp("authenticate", `{\"authorization\":\"Bearer $(cat valid)\"}`)
)

// startWithPID runs a server whose process id is in the file pid.
func (s *startSite) startWithPID(line, ready string) (kill func()) {
	s.t.Helper()
	return s.background("echo $$ > pid; keyquorum "+line, ready)
}

func (s *startSite) terminate() {
	s.t.Helper()
	s.run("kill $(cat pid)")
	s.await("kill -0 $(cat pid) || echo ended", "ended")
}

func TestStartServesTheApplicationAPI(t *testing.T) {
	testkit.Full(t)
	testkit.Program(t, "curl")
	t.Parallel()
	s := newStartSite(t)
	kill := s.startWithPID("start cluster --app-api --bind-sessions --port "+s.port, "Keyquorum is ready")
	s.logIn()
	testkit.Contains(t, s.run(withAppEnv+logInAtApp), "Secure-Session-Registration")
	s.run("tar -czf new.tar.gz --exclude cluster/n1/data cluster") // as for a backup, beside the socket

	s.run("cp cluster/app.env old.env; sed -i 's/_APP_SECRET=.*/_APP_SECRET=short/' cluster/app.env; kill -HUP $(cat pid)")
	s.await("cat log*", "failed=app-secret")
	s.run(". ./old.env; " + logInAtApp)
	s.run("sed -i 's/=short/=a-new-secret-of-some-length/' cluster/app.env; kill -HUP $(cat pid)")
	s.await(withAppEnv+logInAtApp, "Set-Cookie")
	s.refuses(". ./old.env; "+logInAtApp, "unauthenticated")
	s.run("sed -i.good 's/_API_TOKEN=/&x/' cluster/app.env; kill -HUP $(cat pid)")
	s.await("cat log*", "restart before you revoke")
	s.run("mv cluster/app.env.good cluster/app.env")

	kill() // which leaves the socket behind
	s.run("mv cluster 'the cluster'; ln -s 'the cluster' cluster; rm log*")
	s.startWithPID("start 'the cluster'", "Keyquorum is ready")
	testkit.Contains(t, s.run(withAppEnv+verifyApp+"; echo $KEYQUORUM_APP_URL"), `"id":"ada"`, "/the cluster/app.sock")

	s.run(withAppEnv + callApp("watch", `{\"token\":\"$(cat valid)\"}`) + " > events 2>&1 &")
	s.await("cat events", "data: watching")
	s.terminate()
	s.await("cat events", "data: shutdown")
	s.run(`test ! -e cluster/app.sock; grep "stopped gracefully" log*; ! grep "keyquorum: " log*`)
}

func TestTheApplicationAPIComesAndGoesWithReleases(t *testing.T) {
	old := released.Get(t, "0.1.0").Binary
	testkit.Program(t, "curl")
	t.Parallel()
	s := newStartSite(t)
	s.run("mkdir old; ln -s " + old + " old/keyquorum")
	startOld := func() {
		s.background(`PATH="$PWD/old"; echo $$ > pid; keyquorum start cluster --port `+s.port, "Keyquorum is ready")
	}
	startOld()
	s.logIn()
	s.terminate()
	for _, flags := range []string{"--app-api", ""} {
		s.startWithPID("start cluster "+flags, "Keyquorum is ready")
		testkit.Contains(t, s.run(withAppEnv+logInAtApp+"; "+verifyApp), `"id":"eve"`, `"id":"ada"`)
		s.terminate()
		startOld()
		s.checkSessions()
		s.terminate()
	}
}

func TestTheGatewayReloadsTheApplicationsSecret(t *testing.T) {
	testkit.Full(t)
	testkit.Program(t, "curl")
	t.Parallel()
	s := newStartSite(t)
	s.start()
	s.run("umask 077; echo the-first-of-two-secrets > secret")
	s.background(withAppEnv+"echo $$ > pid; keyquorum gateway --listen unix:auth --app-listen unix:app --app-secret-file secret",
		"the gateway answers")
	with := func(secret string) string { return "KEYQUORUM_APP_URL=unix:app KEYQUORUM_APP_SECRET=" + secret + "; " }
	s.run(with("the-first-of-two-secrets") + logInAtApp)
	s.refuses(with("the-first-of-two-secrets")+"KEYQUORUM_APP_URL=unix:auth; "+logInAtApp, "404")
	s.run("echo the-second-of-two-secrets > secret; kill -HUP $(cat pid)")
	s.await(with("the-second-of-two-secrets")+logInAtApp, "Set-Cookie")
	s.refuses(with("the-first-of-two-secrets")+logInAtApp, "unauthenticated")
}
