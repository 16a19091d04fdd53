//go:build lifecycle

package lifecycle

import (
	"strings"
	"testing"
)

func TestStartIsRestoredElsewhereAsDocumented(t *testing.T) {
	t.Parallel()
	steps := documented(t, "BACKUP.md", "One node", 7)
	backUp, pack, unpack, adapt := steps[0], steps[1], steps[2], steps[3]
	serve, show, found := steps[4], steps[5], steps[6]
	s := newStartSite(t)
	kill := s.start()
	s.run(withAppEnv + "keyquorum issue eve > earlier")
	s.run(backUp)
	s.run(pack)
	s.run(withAppEnv + "keyquorum revoke eve")
	kill()
	elsewhere := t.TempDir()
	s.run("rm -r cluster; mv cluster.tar.gz earlier " + elsewhere)
	s.dir = elsewhere

	s.run(unpack)
	s.refuses("exec"+adapt, "the node's data is missing")
	kill = s.background(serve, "keyquorum starts")
	id := strings.Fields(s.run(show + " | grep -w app"))[0]
	s.run(strings.Replace(found, "IDS", id, 1))
	kill()

	s.start()
	s.refuses(withAppEnv+"keyquorum verify < earlier", "KEY_NOT_FOUND")
	s.logIn()
	s.checkSessions()
	s.run(backUp)
}
