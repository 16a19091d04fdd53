package lifecycle

import (
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// asOperator sets the variables that the manual's commands use.
const asOperator = "CLUSTER=$PWD/cluster; export KEYQUORUM_CONFIG=$CLUSTER/operator/client.yaml; "

// step returns the one command of a section of the manual.
func step(t *testing.T, page, heading string) string {
	t.Helper()
	return asOperator + strings.Join(testkit.ReadPage(t, "docs/"+page).Code(t, heading, "sh"), "")
}

// loseAfterALogout logs a user in, backs up, logs the user out, and moves to another machine with only the archive.
func (s *startSite) loseAfterALogout(backUp string) {
	kill := s.start()
	s.run(withAppEnv + "keyquorum issue eve > earlier")
	kill() // so that the data directory is at rest, and has the session
	s.run("cp -r cluster/n1/data stale")
	kill = s.start()
	s.run(backUp)
	s.run(withAppEnv + "keyquorum revoke eve")
	kill()
	elsewhere := s.t.TempDir()
	s.run("rm -r cluster; mv cluster.tar.gz earlier " + elsewhere)
	s.dir = elsewhere
}

func TestStartIsRestoredElsewhereAsDocumented(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	// The commands of release 0.1.0's manual, whose --exclude had no effect with a trailing slash.
	const released = "keyquorum backup create" + withOperatorFile + " --output cluster/keyquorum.backup; "
	for name, backUp := range map[string]string{
		"today":           step(t, "operating/backup.md", "Create a backup"),
		"0.1.0":           released + "tar -czf cluster.tar.gz --exclude cluster/n1/data cluster",
		"0.1.0 with data": released + "mkdir p; cp -r cluster p; rm -r p/cluster/n1/data; cp -r stale p/cluster/n1/data; tar -czf cluster.tar.gz -C p cluster",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStartSite(t)
			s.loseAfterALogout(backUp)
			s.run("keyquorum backup show cluster.tar.gz | grep -w app")
			s.refuses("keyquorum restore cluster.tar.gz cluster --old-cluster-is-off", "would lock out the applications with these API tokens: app")
			restore := step(t, "runbooks/restore-single-node.md", "What to do")
			testkit.Contains(t, s.run(restore), "keyquorum start "+s.dir)
			s.run("test ! -e cluster/n1/data")
			s.start()
			s.refuses(withAppEnv+"keyquorum verify < earlier", "KEY_NOT_FOUND")
			s.logIn()
			s.checkSessions()
			s.refuses(restore, "has a node's data")
			s.run(step(t, "operating/backup.md", "Create a backup")) // over the old archive
		})
	}
}

// A plan that survives its recovery, as after a crash, must not bring back the sessions that have ended since.
func TestARestoreIsCarriedOutOnce(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	s := newStartSite(t)
	kill := s.start()
	s.logIn()
	kill()
	said := s.run("keyquorum backup create cluster --with-sessions --output last.tar.gz; mv cluster/n1/data damaged")
	const restore = "keyquorum restore last.tar.gz cluster --old-cluster-is-off --keep-api-token app --keep-sessions --accept-loss-after "
	s.refuses(restore+"2100-01-01T00:00:00Z", "can lack logouts")
	s.run(restore + completeBefore.FindStringSubmatch(said)[1])

	kill = s.background("keyquorum start cluster", "keyquorum starts")
	s.await("cat cluster/.recovery.json", `"node"`)
	kill() // while it waits for the old leases to expire
	s.run("mkdir plan; cp cluster/.recovery.* plan")
	kill = s.start()
	s.checkSessions()
	s.run("test ! -e cluster/.recovery.json; test ! -e cluster/.recovery.backup")
	s.run(withAppEnv + "keyquorum revoke ada")
	s.run("cp plan/.recovery.* cluster; keyquorum backup create cluster > next.tar.gz")
	if names := s.run("tar -tzf next.tar.gz"); strings.Contains(names, "recovery") || strings.Contains(names, "data") {
		t.Errorf("the archive has:\n%s", names)
	}
	kill()

	kill = s.start()
	s.refuses(withAppEnv+"keyquorum verify < valid", "KEY_")
	kill()
	s.run("cp plan/.recovery.* cluster; rm -r cluster/n1/data")
	s.refuses("exec keyquorum start cluster", "the node's data is missing")
	kill = s.background("keyquorum serve --config cluster/n1/serve.yaml", "keyquorum starts") // makes an empty data directory
	kill()
	s.background("keyquorum start cluster", "keyquorum starts")
	s.await("test ! -e cluster/.recovery.json", "")
	testkit.Contains(t, s.run("keyquorum init --from next.tar.gz --old-cluster-is-off --keep-all-api-tokens --wait 1m"+withOperatorFile), "Recovered")
	s.refuses(withAppEnv+"keyquorum verify < valid", "KEY_")
}

func TestAPlannedRecoveryGivesWay(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	const restore = "keyquorum restore cluster.tar.gz cluster"
	const plan = restore + " --old-cluster-is-off --keep-all-api-tokens"
	s := newStartSite(t)
	kill := s.start()
	s.run("keyquorum backup create cluster --output cluster.tar.gz")
	s.logIn()
	kill()
	s.run("mv cluster/n1/data unmounted; " + plan + "; " + restore)
	s.run("test ! -e cluster/.recovery.json") // to a later restore

	s.run(plan + "; mv unmounted cluster/n1/data")
	s.start() // to the node's own data
	s.checkSessions()
	s.run("test ! -e cluster/.recovery.json")
}

func TestAnArchiveIsPrivateAndKeptFromOtherClusters(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	s := newStartSite(t)
	kill := s.start()
	s.run("ln -s /unplugged cluster/root/offline.key")
	testkit.Contains(t, s.run("umask 022; keyquorum backup create cluster > first.tar.gz; ls -l first.tar.gz"), "-rw-------")
	kill()
	s.run("rm -r cluster")
	s.start()
	s.refuses("keyquorum backup create cluster --output first.tar.gz", "another cluster")
}

func TestARecoveryWithTheWrongKeyringSaysWhatToDo(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	const serve = "keyquorum serve --config cluster/n1/serve.yaml"
	const found = "keyquorum init --from cluster.tar.gz --old-cluster-is-off --keep-api-token app --wait 2m" + withOperatorFile
	s := newStartSite(t)
	s.loseAfterALogout("keyquorum backup create cluster --output cluster.tar.gz")
	s.run("keyquorum restore - cluster < cluster.tar.gz; keyquorum keyring init wrong")
	s.refuses("exec keyquorum start cluster", "the node's data is missing")
	s.background(found, "Waiting for the first node")()
	kill := s.background(serve+" --keyring wrong", "keyquorum starts")
	s.refuses(found, "with empty data directories")
	kill()
	s.refuses("exec "+serve, "move the directory away")
	s.run("mv cluster/n1/data unused; mv cluster/n1/keyring right; cp wrong cluster/n1/keyring")
	s.refuses("keyquorum restore cluster.tar.gz cluster --old-cluster-is-off --keep-all-api-tokens", "cannot restore this backup")
	s.run("mv right cluster/n1/keyring")
	s.background(serve, "keyquorum starts")
	s.run(found)
	s.logIn()
}
