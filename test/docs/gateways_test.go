//go:build unix

package docs_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/client/clienttest"
	"github.com/keyquorum/keyquorum/internal/testkit"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// start runs a program in the repository's root until the test ends.
func start(t *testing.T, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = testkit.Root(), t.Output(), t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() })
}

// site is an application that runs, as a browser sees it that follows no redirects.
type site struct {
	*testing.T
	url  string
	from string // the Sec-Fetch-Site of the requests
}

// ask sends a request, as a POST if there is a form, and returns the answer's status with the page or the address that it leads to.
func (s site) ask(page, form string, cookie *http.Cookie) (answer string, set []*http.Cookie) {
	s.Helper()
	req, err := http.NewRequestWithContext(s.Context(), http.MethodGet, s.url+page, strings.NewReader(form))
	if err != nil {
		s.Fatal(err)
	}
	if form != "" {
		req.Method = http.MethodPost
	}
	req.Header.Set("Sec-Fetch-Site", s.from)
	if cookie != nil {
		req.AddCookie(cookie)
	}
	res, err := http.DefaultTransport.RoundTrip(req)
	if err != nil {
		return err.Error(), nil
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		s.Fatal(err)
	}
	if res.Header.Get("Cache-Control") != "no-store" {
		s.Errorf("a cache may keep %s", page)
	}
	return res.Status[:4] + res.Header.Get("Location") + string(text), res.Cookies()
}

// expect sends a request whose answer has to begin with want, and to leave the cookies alone.
func (s site) expect(want, page, form string, cookie *http.Cookie) {
	s.Helper()
	if answer, set := s.ask(page, form, cookie); !strings.HasPrefix(answer, want) || len(set) > 0 {
		s.Errorf("%s %s: got %q and cookies %v, want %q", page, form, answer, set, want)
	}
}

// announceLongForm expects a form of 1 MiB to be refused by its length. It sends none of the form: a server that closes
// a connection with unread data resets it, and its response can be lost.
func (s site) announceLongForm() {
	s.Helper()
	conn, err := new(net.Dialer).DialContext(s.Context(), "tcp", strings.TrimPrefix(s.url, "http://"))
	if err != nil {
		s.Fatal(err)
	}
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(conn, "POST /login HTTP/1.1\r\nHost: shop\r\nContent-Length: 1048576\r\n\r\n"); err != nil {
		s.Fatal(err)
	}
	if status, err := bufio.NewReader(conn).ReadString('\n'); !strings.Contains(status, " 413 ") {
		s.Errorf("a form of 1 MiB: %q, %v", status, err)
	}
}

func (s site) logIn() (access, refresh *http.Cookie) {
	s.Helper()
	answer, set := s.ask("/login", "user=ada&password=lovelace", nil)
	if answer != "303 /" || len(set) != 2 || slices.ContainsFunc(set, isExposed) {
		s.Fatalf("log-in: %q, %v", answer, set)
	}
	return set[0], set[1]
}

func isExposed(c *http.Cookie) bool {
	return !c.HttpOnly || !c.Secure || c.SameSite != http.SameSiteLaxMode
}

// refreshAndLogOut uses a session whose access cookie has expired.
func (s site) refreshAndLogOut(refresh *http.Cookie) {
	s.Helper()
	answer, set := s.ask("/", "", refresh)
	if !strings.HasPrefix(answer, "200 Hello, ada") || len(set) == 0 {
		s.Fatalf("refresh: %q, %v", answer, set)
	}
	s.expect("200 Hello, ada", "/", "", set[0])
	answer, set = s.ask("/logout", "x", refresh)
	if answer != "303 /login" || len(set) != 2 || set[0].MaxAge >= 0 || set[1].MaxAge >= 0 {
		s.Errorf("log-out: %q, %v", answer, set)
	}
	s.expect("303 /login", "/", "", refresh)
}

func TestApplicationsInOtherLanguages(t *testing.T) {
	for file, program := range map[string]string{"shop.py": "python3", "shop.js": "node"} {
		t.Run(file, func(t *testing.T) {
			interpreter := testkit.Program(t, program)
			code, err := os.ReadFile("../../docs/examples/proxies/" + file)
			if err != nil {
				t.Fatal(err)
			}
			cluster := clienttest.New(t)
			gateway, address := e2e.FreeAddress("127.0.0.1"), e2e.FreeAddress("127.0.0.1")
			_, port, _ := strings.Cut(address, ":")
			documented := commands(testkit.ReadPage(t, "docs/guides/gateway.md").Code(t, "Start the three programs", "sh")[1])[0]
			start(t, testkit.Binary(t), append(documented[1:], "--listen", gateway, "--addr", cluster.Addrs()[0])...)
			withTLS(t, cluster) // for the application: the gateway knows nodes by their certificates
			path := t.TempDir() + "/" + file
			code = []byte(strings.NewReplacer("127.0.0.1:7480", gateway, "3000", port).Replace(string(code)))
			if err := os.WriteFile(path, code, 0o600); err != nil {
				t.Fatal(err)
			}
			start(t, interpreter, path)
			s := site{t, "http://" + address, "same-origin"}
			testkit.Await(t, "the application and the gateway", func() bool {
				answer, _ := s.ask("/", "", nil)
				return answer == "303 /login"
			})
			s.expect("200 <form", "/login", "", nil)
			s.expect("200 Hello, guest", "/news", "", nil)
			s.expect("401 Wrong", "/login", "user=ada&password=x", nil)
			s.expect("303 /login", "/../livez", "", nil) // a page of the gateway that everybody can see
			site{t, s.url, "cross-site"}.expect("403", "/login", "user=ada&password=lovelace", nil)
			s.announceLongForm()

			phone, refresh := s.logIn()
			laptop, _ := s.logIn()
			s.expect("200 Hello, ada", "/", "", phone)
			s.expect("200 Hello, ada", "/logout", "", phone) // a link logs nobody out
			s.refreshAndLogOut(refresh)
			s.expect("303 /login", "/", "", phone)

			cluster.Stop(0)
			s.expect("503 You may still be logged in", "/logout", "x", laptop)
			s.expect("503 Please try again", "/login", "user=ada&password=lovelace", nil)
			testkit.Await(t, "the gateway to know nothing more", func() bool {
				answer, _ := s.ask("/", "", laptop)
				return !strings.HasPrefix(answer, "200 ")
			})
			s.expect("503 You may still be logged in", "/", "", laptop)
			cluster.Start(0)
			testkit.Await(t, "the laptop to be logged in again", func() bool {
				answer, _ := s.ask("/", "", laptop)
				return strings.HasPrefix(answer, "200 Hello, ada")
			})
		})
	}
}

func TestTheGatewayAcceptsTheDocumentedRules(t *testing.T) {
	testkit.Full(t)
	for _, page := range testkit.Pages(t) {
		for _, block := range page.Blocks {
			if block.Language != "yaml" || !strings.HasPrefix(block.Text, "rules:") {
				continue
			}
			file := t.TempDir() + "/rules.yaml"
			if err := os.WriteFile(file, []byte(block.Text), 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), testkit.Binary(t), "rules", "--rules", file)
			cmd.Env = []string{}
			if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "warning:") {
				t.Errorf("%s:%d: %v\n%s", page.Path, block.Line, err, out)
			}
		}
	}
}
