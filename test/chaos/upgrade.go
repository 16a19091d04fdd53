package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"
)

// upgradeFaults are the steps of the scenario "upgrade". They need the cluster of upgrade.yml, and are never drawn.
var upgradeFaults = []fault{
	{name: "new-build", row: "process", unsafe: true, begin: restartedAs("new")},
	{name: "old-build", row: "process", unsafe: true, begin: restartedAs("old")},
	{name: "new-format", row: "process", unsafe: true, begin: upgraded},
}

// upgradeActs take all six nodes forward, back and forward, with faults while builds are mixed.
var upgradeActs = slices.Concat(
	slices.Repeat([]act{{"new-build", "next", time.Second}}, 6),
	slices.Repeat([]act{{"old-build", "next", time.Second}}, 6),
	slices.Repeat([]act{{"new-build", "next", time.Second}}, 3),
	// Six acts, so that "next" continues with the fourth node.
	slices.Repeat([]act{{"kill", "leader", time.Second}, {"cut", "follower", longEnough}}, 3),
	slices.Repeat([]act{{"new-build", "next", time.Second}}, 3),
	[]act{{"new-format", "leader", time.Second}, {"kill", "leader", time.Second}},
)

// restartedAs points the link that a node starts at another build, and restarts the node.
func restartedAs(build string) func(context.Context, target) (effect, error) {
	return func(ctx context.Context, t target) (effect, error) {
		link, before := "/builds/"+t.service()+"/keyquorum", t.member().GetVersion()
		if t.Path != link {
			return effect{}, errors.New(`this cluster cannot change its build: run "make chaos SCENARIO=upgrade"`)
		}
		if err := errors.Join(os.Remove(link), os.Symlink("../"+build, link)); err != nil {
			return effect{}, err
		}
		return effect{"restarted with the " + build + " build", func(ctx context.Context) (string, error) {
			ctx, cancel := context.WithTimeout(ctx, recoveredWithin)
			defer cancel()
			for t.member().GetVersion() == before {
				if pause(ctx, lookEvery) != nil {
					return "", fmt.Errorf("%s reports no version other than %s", t.service(), before)
				}
			}
			return "it runs version " + t.member().GetVersion(), nil
		}}, t.run.engine.post(ctx, t.ID, "restart", nil)
	}
}

func upgraded(ctx context.Context, t target) (effect, error) {
	out, err := command(ctx, t.run.config, "upgrade").CombinedOutput()
	if err != nil {
		return effect{}, fmt.Errorf("%w: %s", err, out)
	}
	proof, _, _ := strings.Cut(string(out), "\n")
	return effect{"switching the cluster's format", func(context.Context) (string, error) { return proof, nil }}, nil
}
