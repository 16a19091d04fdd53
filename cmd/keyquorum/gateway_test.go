package main

import (
	"bufio"
	"bytes"
	"context"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// gatewayEnv keeps a gateway from lowering GOMAXPROCS for all tests.
func gatewayEnv(name string) (string, bool) { return "1", name == "GOMAXPROCS" }

func TestTheGatewayDeletesNoFileThatIsNotASocket(t *testing.T) {
	path := filepath.Join(t.TempDir(), "shop.token")
	if err := os.WriteFile(path, []byte("text"), 0o600); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	if code := runWith(ctx, []string{"gateway", "--listen", "unix:" + path}, nil, io.Discard, io.Discard, gatewayEnv); code == 0 {
		t.Error("exit 0")
	}
	if text, err := os.ReadFile(path); err != nil || string(text) != "text" {
		t.Errorf("the file has %q, %v", text, err)
	}
}

// startGateway starts a gateway at a socket that an earlier run has left. It returns what connects to it, and what stops it.
func startGateway(t *testing.T, node string) (connect func(request string) net.Conn, stop func()) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "socket")
	stale, err := net.ListenUnix("unix", &net.UnixAddr{Name: path, Net: "unix"})
	if err != nil {
		t.Fatal(err)
	}
	stale.SetUnlinkOnClose(false)
	_ = stale.Close()
	ctx, cancel := context.WithCancel(t.Context())
	var errs bytes.Buffer
	code := make(chan int, 1)
	go func() {
		code <- runWith(ctx, []string{"gateway", "--listen", "unix:" + path, "--addr", node}, nil, io.Discard, &errs, gatewayEnv)
	}()
	connect = func(request string) (conn net.Conn) {
		testkit.Await(t, "the gateway to listen", func() bool {
			conn, err = net.Dial("unix", path)
			return err == nil
		})
		t.Cleanup(func() { _ = conn.Close() })
		if _, err := io.WriteString(conn, "GET /auth HTTP/1.1\r\nHost: shop.example\r\n"+request+"\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		return conn
	}
	return connect, func() {
		cancel()
		if got := <-code; got != 0 {
			t.Errorf("exit %d: %s", got, errs.String())
		}
	}
}

func TestTheGatewayEndsAlthoughANodeDoesNotAnswer(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	node, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer node.Close()
	connect, stop := startGateway(t, node.Addr().String())
	connect("Authorization: Bearer a.b.c")
	question, err := node.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer question.Close()
	stop()
}

// With all that a proxy lets through, some hundred requests would take a gigabyte while no node answers.
func TestTheGatewayKeepsNoLongHeaders(t *testing.T) {
	t.Parallel()
	connect, stop := startGateway(t, "127.0.0.1:1")
	defer stop()
	res, err := http.ReadResponse(bufio.NewReader(connect("Cookie: "+strings.Repeat("x", 100<<10))), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("%s for a header of 100 KB", res.Status)
	}
}

func TestTheGatewaysSecretMustBeASecret(t *testing.T) {
	path := filepath.Join(t.TempDir(), "gateway.secret")
	if err := os.WriteFile(path, []byte("a secret that all can read"), 0o644); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), testkit.Timeout)
	defer cancel()
	var errs bytes.Buffer
	if code := runWith(ctx, []string{"gateway", "--listen", "127.0.0.1:0", "--secret-file", path}, nil, io.Discard, &errs, gatewayEnv); code == 0 || !strings.Contains(errs.String(), "chmod 600") {
		t.Errorf("exit %d: %s", code, errs.String())
	}
}
