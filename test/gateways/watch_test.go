//go:build linux

package gateways_test

import (
	"bufio"
	"syscall"
	"testing"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestAWatchOutlastsTimeoutsAndTellsAnOutageFromAShutdown(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	cluster := clienttest.New(t)
	p := proxies[0]
	p.flags = " --timeout 5s"
	r := p.startFor(t, cluster.Addrs(), false)
	r.proxy = "http://" + r.wire.Addr
	ada := bearer(r.issue("shop", "ada", nil))
	var lines *bufio.Scanner
	await := func(want string) {
		t.Helper()
		for lines.Scan() {
			if lines.Text() == want {
				return
			}
		}
		t.Fatalf("the watch ended without %q: %v", want, lines.Err())
	}
	watch := func() {
		res := r.open("GET", "/watch", ada, nil)
		t.Cleanup(func() { _ = res.Body.Close() })
		lines = bufio.NewScanner(res.Body)
		await("data: watching")
	}
	watch()
	cluster.Stop(0)
	await("data: unavailable")
	cluster.Start(0)
	watch()
	await(":")
	r.gateway.Signal(syscall.SIGTERM)
	await("data: shutdown")
}
