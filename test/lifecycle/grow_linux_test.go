package lifecycle

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// unpackingSSH makes a folder of each host, and notes a request to start its node.
const unpackingSSH = `test ! -e "$1.down"
mkdir -p "$1"
test -e "$1/started" || jq -r 'to_entries[] | "\(.key) \(.value)"' | while read -r name text; do
  (umask 077; echo "$text" | base64 -d >"$1/${name##*/}")
done
case $2 in *--start) touch "$1/started" ;; esac
`

func TestStartGrowsToThreeNodesAsDocumented(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	testkit.Program(t, "jq")
	s := newStartSite(t)
	s.check(os.WriteFile(s.dir+"/ssh", []byte(unpackingSSH), 0o600))
	grow := testkit.ReadPage(t, "docs/operating/growing.md").Code(t, "Steps", "sh")[0]
	grow = regexp.MustCompile(`n(\d)\.internal`).ReplaceAllString(strings.TrimSpace(grow), "127.0.27.$1")
	grow = withAppEnv + "CLUSTER=cluster; " + grow + " --ssh 'sh -e ssh'" // it must not use the application's credential
	const status = "keyquorum status" + withOperatorFile
	// growing runs grow, does meanwhile once that has printed waiting, and returns all output with the exit code.
	growing := func(waiting string, meanwhile func()) string {
		t.Helper()
		s.run(": >grow.log")
		cmd := s.command(t.Context(), "exec >grow.log 2>&1; set +e; "+grow+" --wait 1m; echo exit $?")
		s.check(cmd.Start())
		s.await("cat grow.log", waiting)
		meanwhile()
		s.check(cmd.Wait())
		return s.run("cat grow.log")
	}

	kill := s.start()
	s.logIn()
	restart := func(flags string) func() {
		return func() { kill(); kill = s.background("keyquorum start cluster"+flags, "Keyquorum is ready") }
	}
	testkit.Contains(t, growing("needs a restart", restart(" --host 127.0.0.1")), "n1 is back at 127.0.0.1", "exit 1")
	s.run("test ! -e cluster/n2; touch 127.0.27.3.down")
	testkit.Contains(t, growing("needs a restart", restart("")), "n3 at 127.0.27.3 failed", "exit 1")
	s.run("rm 127.0.27.3.down")
	testkit.Contains(t, growing("Waiting for the nodes", func() {
		for _, host := range []string{"127.0.27.2", "127.0.27.3"} { // a machine is a folder and a loopback address
			machine := strings.NewReplacer(
				"/etc/keyquorum", s.dir+"/"+host, "/var/lib/keyquorum", s.dir+"/data"+host, "0.0.0.0", host, "127.0.0.1", host)
			config := s.run("test -e " + host + "/started; cat " + host + "/serve.yaml")
			s.check(os.WriteFile(s.dir+"/"+host+"/serve.yaml", []byte(machine.Replace(config)), 0o600))
			s.background("keyquorum serve --config "+host+"/serve.yaml", "keyquorum starts")
		}
	}), "wanted-voters was 1", "any 1 of the 3 voters", "app.env", "exit 0")
	testkit.Contains(t, s.run(grow+" --json"), `"wantedVoters":5`)

	kill()
	s.await(withAppEnv+"keyquorum issue eve", "")
	s.checkSessions()

	s.run("rm -r cluster/n1/data")
	s.start()
	s.await(status, "any 1 of the 3 voters")
	s.checkSessions()
}
