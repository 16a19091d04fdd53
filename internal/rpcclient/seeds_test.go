package rpcclient_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func expectAddresses(t *testing.T, c *rpcclient.Client, want ...string) {
	t.Helper()
	if got := c.Addresses(); !slices.Equal(got, want) {
		t.Errorf("the addresses are %v, want %v", got, want)
	}
}

func TestNewAddressesFindAClusterThatHasMoved(t *testing.T) {
	withNodes(t, 1, func(t *testing.T, f *testCluster) {
		c := f.client()
		verify(t, c)
		rest(time.Second)
		f.nodes[0].kill()
		f.setMembers(f.addNode("n2"))
		must(t, c.SetAddresses([]string{"n2"}))
		verify(t, c)
		rest(10 * time.Second)
		expectAddresses(t, c, "http://n2:7400")
	})
}

func TestNewAddressesLeaveTheMembersInUse(t *testing.T) {
	withNodes(t, 2, func(t *testing.T, f *testCluster) {
		c := f.clientOf(f.nodes[:1])
		stop := f.load(c)
		defer stop()
		rest(2 * time.Second)
		f.addNode("n3").hang()
		must(t, c.SetAddresses([]string{"n3", "n2"}))
		expectAddresses(t, c, "http://n1:7400", "http://n2:7400", "http://n3:7400")
		rest(10 * time.Second)
		must(t, c.SetAddresses([]string{"n1"}))
		expectAddresses(t, c, "http://n1:7400", "http://n2:7400")
	})
}

func TestOneInvalidAddressKeepsTheOldOnes(t *testing.T) {
	c, err := rpcclient.New([]string{"localhost"}, rpcclient.WithAPIToken(tokenOne))
	must(t, err)
	defer c.Close()
	for why, addresses := range map[string][]string{
		"no address": nil, "the port must be": {"127.0.0.1", "localhost:0"}, "could read the API token": {"127.0.0.1", "http://n2"},
	} {
		testkit.Contains(t, fmt.Sprint(c.SetAddresses(addresses)), why)
		expectAddresses(t, c, "http://localhost:7400")
	}
}
