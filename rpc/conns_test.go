package rpc_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// At the limit, the connection that was idle longest is closed. A connection with a request in flight stays open, also with
// HTTP/2.
func TestAtTheLimitTheLongestIdleConnectionIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := serveInBubble(t, 4, nil)
		busy := speakFrames(t, p.dial("a"))
		busy.post(t, verify, `{"token":"x"}`) // it does not read the answer
		silent := speakFrames(t, p.dial("b"))
		time.Sleep(time.Second)
		kept, older := speakFrames(t, p.dial("c")), speakFrames(t, p.dial("d"))
		time.Sleep(time.Second)
		kept.post(t, verify, `{"token":"x"}`)
		kept.send(t, windowUpdate, 0, 1, []byte{0, 0, 255, 255}) // it does read the answer
		synctest.Wait()
		fifth := speakFrames(t, p.dial("e"))
		synctest.Wait()
		if !silent.isGone() || busy.isGone() || kept.isGone() || older.isGone() || fifth.isGone() {
			t.Errorf("closed: %v %v %v %v %v, want only the second", busy.isGone(), silent.isGone(), kept.isGone(), older.isGone(), fifth.isGone())
		}
		sixth := speakFrames(t, p.dial("f"))
		synctest.Wait()
		if !older.isGone() || kept.isGone() || sixth.isGone() {
			t.Error("the closed connection is not the one that was idle longest")
		}
		if told := strings.Count(s.logs.String(), "connections are refused"); told != 1 {
			t.Errorf("the log says %d times that connections are refused, want 1", told)
		}
	})
}

// If no connection is idle, a new one is closed immediately. After another one has ended, a new one is accepted.
func TestNoConnectionInUseIsClosedForANewOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, p := serveInBubble(t, 2, nil)
		one, two := speakFrames(t, p.dial("a")), speakFrames(t, p.dial("b"))
		one.post(t, verify, `{"token":"x"}`)
		two.post(t, verify, `{"token":"x"}`)
		synctest.Wait()
		refused := raw(t, p.dial("c"), "")
		synctest.Wait()
		if one.isGone() || two.isGone() {
			t.Error("a connection in use was closed")
		}
		_ = one.Close()
		synctest.Wait()
		if got := raw(t, p.dial("d"), "GET /livez HTTP/1.1\r\nHost: node\r\n\r\n"); refused() != "" || !wait(got, "200 OK") {
			t.Errorf("got %q, and %q after another connection had ended", refused(), got())
		}
	})
}

func wait(got func() string, want string) bool {
	synctest.Wait()
	return strings.Contains(got(), want)
}

// One address cannot have all connections, whether they are idle or not.
func TestOneAddressDoesNotHaveAllConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, p := serveInBubble(t, 4, nil)
		for range 3 {
			speakFrames(t, p.dial("stranger")).post(t, verify, `{"token":"x"}`)
		}
		synctest.Wait()
		probe := raw(t, p.dial("probe"), "GET /livez HTTP/1.1\r\nHost: node\r\n\r\n")
		if !wait(probe, "200 OK") {
			t.Errorf("the probe got %q", probe())
		}
		c := p.dial("stranger")
		_ = c.SetReadDeadline(time.Now().Add(time.Second))
		if _, err := c.Read(make([]byte, 1)); !errors.Is(err, io.EOF) {
			t.Errorf("it got a fourth connection: %v", err)
		}
	})
}

// Messages of net/http go to the log: faults of callers at DEBUG, faults of the node at ERROR.
func TestMessagesOfNetHTTPAreLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, p := serveInBubble(t, 0, nil)
		f := speakFrames(t, p.dial("a"))
		f.send(t, goAwayFrame, 0, 0, []byte{0, 0, 0, 0, 0, 0, 0, 1})
		synctest.Wait()
		if log := s.logs.String(); !strings.Contains(log, `"level":"DEBUG","msg":"http2: received GOAWAY`) {
			t.Errorf("the log has %s", log)
		}
	})
	faulty := &server{logs: new(testkit.Log)}
	faulty.listen(t, http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("odd") }))
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, faulty.url, http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	if res, err := faulty.http.Do(req); err == nil {
		_ = res.Body.Close()
		t.Errorf("it answered %s", res.Status)
	}
	if !strings.Contains(faulty.logs.String(), `"level":"ERROR","msg":"http: panic serving`) {
		t.Errorf("the log has %s", faulty.logs)
	}
}
