//go:build unix

package lifecycle

import (
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
	"github.com/keyquorum/keyquorum/test/internal/released"
)

func TestCallsOfRelease001(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	testkit.Program(t, "curl")
	for name, bin := range map[string]string{
		"old": filepath.Dir(released.Get(t, "0.0.1").Binary), "new": filepath.Dir(testkit.Binary(t)),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := e2e.New(t, 2)
			for _, n := range c.Nodes {
				n.Start()
			}
			testscript.Run(t, testscript.Params{
				Files:     []string{filepath.Join("testdata", "aliases.txtar")},
				Condition: func(binary string) (bool, error) { return binary == name, nil },
				Setup: func(env *testscript.Env) error {
					env.Setenv("PATH", bin+":"+env.Getenv("PATH"))
					env.Setenv("KEYQUORUM_ADDR", c.Nodes[0].Addr()+","+c.Nodes[1].Addr())
					env.Setenv("FOLLOWER", c.Nodes[1].Addr())
					for name, value := range c.Env() {
						env.Setenv(name, value)
					}
					return nil
				},
			})
		})
	}
}
