package dials

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestADialThatHangsDelaysOthersOnlyBriefly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, begun := time.Now(), make(chan time.Duration, 3)
		unreachable := errors.New("unreachable")
		hang := func(context.Context, string, string) (net.Conn, error) {
			begun <- time.Since(start)
			time.Sleep(time.Minute)
			return nil, unreachable
		}
		client := &http.Client{Transport: Share(&http.Transport{DialTLSContext: hang})}
		var calls sync.WaitGroup
		for range cap(begun) {
			calls.Go(func() {
				if _, err := client.Get("https://node"); !errors.Is(err, unreachable) { //nolint:bodyclose // it fails
					t.Errorf("got %v", err)
				}
			})
		}
		calls.Wait()
		if a, b, c := <-begun, <-begun, <-begun; a != 0 || b != maxDialWait || c != maxDialWait {
			t.Errorf("the dials began after %s, %s and %s", a, b, c)
		}
	})
}
