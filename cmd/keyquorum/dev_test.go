package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// startDev runs dev until the test ends. It returns the URL and the curl command that dev prints.
func startDev(t *testing.T) (url, curl string) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	read, write := io.Pipe()
	code := make(chan int, 1)
	go func() {
		code <- runWith(ctx, []string{"dev", "--listen", "127.0.0.1:0"}, nil, write, io.Discard, noEnv)
		_ = write.Close()
	}()
	lines := bufio.NewScanner(read)
	for curl == "" && lines.Scan() {
		if url == "" {
			url = lines.Text()
		}
		if text := strings.TrimSpace(lines.Text()); strings.HasPrefix(text, "curl ") {
			curl = text
		}
	}
	go func() { _, _ = io.Copy(io.Discard, read) }()
	t.Cleanup(func() {
		cancel()
		if got := <-code; got != 0 {
			t.Errorf("dev ended with exit %d", got)
		}
	})
	return url, curl
}

func TestTheCurlCommandThatDevPrintsWorks(t *testing.T) {
	t.Parallel()
	url, curl := startDev(t)
	parts := regexp.MustCompile(`^curl -s (\S+) -H '([^:]+): ([^']+)' -d '([^']+)'$`).FindStringSubmatch(curl)
	if len(parts) != 5 || !strings.HasPrefix(parts[1], url+"/") {
		t.Fatalf("the first line is %q, and the curl command %q", url, curl)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, parts[1], strings.NewReader(parts[4]))
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set(parts[2], parts[3])
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	var issued struct{ Token, KeyID string }
	if err := json.NewDecoder(res.Body).Decode(&issued); err != nil || res.StatusCode != http.StatusOK || issued.Token == "" {
		t.Fatalf("%s: %v, %+v", res.Status, err, issued)
	}

	var out, errs bytes.Buffer
	if code := runWith(t.Context(), []string{"verify", "--addr", url}, strings.NewReader(issued.Token), &out, &errs, noEnv); code != 0 {
		t.Errorf("verify: exit %d\n%s%s", code, out.String(), errs.String())
	}
	if code := runWith(t.Context(), []string{"revoke", "ada", "--addr", url}, nil, &out, &errs, noEnv); code != 0 {
		t.Errorf("revoke: exit %d\n%s%s", code, out.String(), errs.String())
	}
	out.Reset()
	if code := runWith(t.Context(), []string{"verify", "--addr", url}, strings.NewReader(issued.Token), &out, &errs, noEnv); code != 1 || !strings.Contains(out.String(), "KEY_NOT_FOUND") {
		t.Errorf("verify after revoke: exit %d\n%s", code, out.String())
	}
}

// postFor requests a token as a web page would whose host name resolves to this node. The browser then sends that name as the
// host.
func postFor(t *testing.T, url, host string) (status int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/keyquorum.v1.TokenService/Issue", strings.NewReader(`{"user": "ada"}`))
	if err != nil {
		t.Fatal(err)
	}
	req.Host = host
	req.Header.Set("Content-Type", "application/json")
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	return res.StatusCode, string(text)
}

func TestAWebPageCannotUseANodeWithoutTLS(t *testing.T) {
	t.Parallel()
	url, _ := startDev(t)
	if status, body := postFor(t, url, "evil.example"); status != http.StatusForbidden || strings.Contains(body, "token\"") {
		t.Errorf("dev: %d %s", status, body)
	}
	dir := t.TempDir()
	(&shell{t: t}).must(0, "keyring", "init", filepath.Join(dir, "keyring"))
	n1 := serveNode(t, dir, "n1", "--allow-host", "keys.internal,other")
	at(t, n1.rpc).must(0, "init", "--wait", "20s")
	for host, want := range map[string]int{"evil.example": http.StatusForbidden, "keys.internal:7400": http.StatusOK, "other": http.StatusOK, "n1:7400": http.StatusForbidden} {
		if status, body := postFor(t, "http://"+n1.rpc, host); status != want {
			t.Errorf("serve, %s: %d %s", host, status, body)
		}
	}
}

func TestDevListensOnLoopbackOnly(t *testing.T) {
	for _, address := range []string{"0.0.0.0:0", ":7400", "192.0.2.1:7400", "[::]:0", "example.com:7400", "7400"} {
		var out, errs bytes.Buffer
		if code := runWith(t.Context(), []string{"dev", "--listen", address}, nil, &out, &errs, noEnv); code != 2 {
			t.Errorf("dev --listen %s: exit %d, want 2\n%s", address, code, errs.String())
		}
		if !strings.Contains(errs.String(), "--listen") {
			t.Errorf("dev --listen %s does not name the flag: %s", address, errs.String())
		}
	}
}
