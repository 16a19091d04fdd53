package main

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func TestTheVariablesThatDevPrintsWork(t *testing.T) {
	t.Parallel()
	for _, own := range []string{"", "a-secret-of-my-own"} {
		var out testkit.Log
		ctx, stop := context.WithCancel(t.Context())
		t.Cleanup(stop)
		code := make(chan int, 1)
		go func() {
			code <- runWith(ctx, []string{"dev", "--listen", "127.0.0.1:0", "--bind-sessions=" + strconv.FormatBool(own != "")}, nil, &out, io.Discard,
				func(name string) (string, bool) { return own, name == "KEYQUORUM_APP_SECRET" })
		}()
		printed := out.Await(t, `export KEYQUORUM_APP_URL=(\S+) KEYQUORUM_APP_SECRET=(\S+)\n`)
		req, _ := http.NewRequestWithContext(ctx, http.MethodPost, printed[1]+"/v1/login", strings.NewReader(`{"user":"ada"}`))
		req.Header.Set("Authorization", "Bearer "+printed[2])
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, _ := io.ReadAll(res.Body)
		_ = res.Body.Close()
		if offered := strings.Contains(string(body), "Secure-Session-Registration"); offered != (own != "") {
			t.Errorf("with --bind-sessions=%t: %s", own != "", body)
		}
		if stop(); res.StatusCode != http.StatusOK || own != "" && printed[2] != own || <-code != 0 {
			t.Errorf("%s, with %s", res.Status, printed[0])
		}
	}
}

func TestTheGatewayRefusesAnUnsafeApplicationAPI(t *testing.T) {
	file := func(text string) string {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	const local = "--app-listen=127.0.0.1:0 "
	good := file("0123456789abcdef\n")
	for flags, want := range map[string]string{
		local + "--app-secret-file " + good: "",
		local:                               "--app-secret-file: is required",
		local + "--app-secret-file " + file("short"):                                "at least 16",
		local + "--app-secret-file " + file("0123456789abcdef\nmore"):               "on one line",
		local + "--app-secret-file " + good + " --secret-file " + good:              "must differ",
		local + "--app-secret-file " + good + " --timeout 2m":                       "--timeout: ",
		"--listen-beyond-loopback --app-listen 0.0.0.0:0 --app-secret-file " + good: "--app-listen: ",
	} {
		got := (&shell{t: t}).parse(new(commands), strings.Fields("gateway "+flags)...)
		if !strings.Contains(got, want) || (got == "") != (want == "") {
			t.Errorf("%s: got %q, want %q", flags, got, want)
		}
	}
}

func TestAnApplicationsVariablesGetNoWarning(t *testing.T) {
	var errs strings.Builder
	s := cli.NewSession(nil, io.Discard, &errs, noEnv)
	s.Environ = []string{"KEYQUORUM_APP_URL=x", "KEYQUORUM_APP_SECRET=x", "KEYQUORUM_APP_SECRET_FILE=x", "KEYQUORUM_APP_URI=x"}
	s.Run(t.Context(), &commands{}, []string{"version"})
	if got := errs.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "did you mean KEYQUORUM_APP_URL?") {
		t.Error(got)
	}
}
