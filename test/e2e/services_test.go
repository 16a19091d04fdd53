//go:build unix

package e2e_test

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// A hundred clients in five processes verify tokens, mostly from their memory. Each revocation that has returned holds for all of them,
// whatever happens to them and to the nodes. The clients keep all processors busy, so the test does not run beside others.
func TestNoServiceAcceptsWhatWasRevoked(t *testing.T) {
	testkit.Full(t)
	const processes, clients = 5, 20
	total := testkit.ByLevel(0, 200, 1000) // 200 is one round for each kind of fault
	batch := max(10, total/100)
	c := e2e.Start(t, 3)
	api := c.Client()
	var services []*e2e.Services
	for range processes {
		services = append(services, c.StartServices(clients))
	}
	took := make(map[string][]time.Duration)
	remembered, troubles := 0, 0
	for round := range total / batch {
		tokens := make([]string, batch)
		for i := range tokens {
			tokens[i] = issue(t, api, "user-"+strconv.Itoa(i))
		}
		var wg sync.WaitGroup
		for _, s := range services {
			wg.Go(func() {
				for _, token := range slices.Repeat(tokens, 2) {
					accepted, hits := s.Verify(token)
					if accepted != clients {
						t.Errorf("round %d: %d of %d clients accept a valid token", round, accepted, clients)
					}
					if s == services[0] {
						remembered += hits
					}
				}
			})
		}
		wg.Wait()

		troubled := services[troubles%processes]
		n := c.Nodes[round/20%len(c.Nodes)]
		kind := "all well"
		switch round % 20 {
		case 1, 13:
			kind = "services paused"
			troubled.Pause()
		case 3, 15:
			kind = "services cut off"
			troubled.CutOff()
		case 5, 17:
			kind = "services restarted"
			troubled.End()
			services[troubles%processes] = c.StartServices(clients)
			troubled = services[troubles%processes]
		case 7:
			kind = "a node killed"
			n.Kill()
		case 9:
			kind = "a node restarted"
			n.Terminate()
			n.Start()
		}
		all := make([]time.Duration, batch)
		for i := range batch {
			wg.Go(func() {
				begun := time.Now()
				testkit.Await(t, "a revocation", func() bool {
					_, err := api.Revoke(t.Context(), &v1.RevokeRequest{User: "user-" + strconv.Itoa(i)})
					return err == nil
				})
				all[i] = time.Since(begun)
			})
		}
		wg.Wait()
		took[kind] = append(took[kind], all...)
		troubled.Resume()
		for _, s := range services {
			wg.Go(func() {
				for i, token := range tokens {
					if accepted, _ := s.Verify(token); accepted > 0 {
						t.Errorf("round %d, %s: %d clients accept a token %v after its revocation", round, kind, accepted, all[i])
					}
				}
			})
		}
		wg.Wait()
		troubled.Heal()
		if strings.HasPrefix(kind, "services") {
			troubles++ // the next time, it is another process
		}
		if !n.Running() {
			n.Start()
		}
		if t.Failed() {
			return
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(took)) {
		t.Logf("revocations, %-20s %s", kind+":", e2e.Spread(took[kind]))
	}
	if share := fmt.Sprintf("%d of %d", remembered, 2*total*clients); remembered < total*clients/2 {
		t.Errorf("only %s verifications of valid tokens came from the clients' memory", share)
	} else {
		t.Logf("%s verifications of valid tokens came from the clients' memory", share)
	}
}
