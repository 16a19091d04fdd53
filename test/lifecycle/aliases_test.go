//go:build lifecycle && unix

package lifecycle

import (
	"path/filepath"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/keyquorum/keyquorum/test/e2e"
)

func TestCallsOf1cfdf08(t *testing.T) {
	t.Parallel()
	e2e.Program(t, "curl")
	for name, bin := range map[string]string{
		"old": filepath.Join(released(t, "1cfdf08"), "bin"), "new": filepath.Dir(e2e.Binary(t)),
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
