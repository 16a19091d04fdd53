package browsers

import (
	"context"
	"crypto/rand"
	"errors"
	mathrand "math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

var firstKey = fsm.KeyID{Revision: 5, Random: 1}

// script is a cluster with one letter for each refresh: a new token, an echo, unavailable, or refused.
type script struct{ left string }

func (*script) Login(context.Context, *v1.LoginRequest) (*v1.LoginResponse, error) {
	return &v1.LoginResponse{RefreshToken: rand.Text(), KeyId: firstKey.String()}, nil
}

func (s *script) Refresh(_ context.Context, req *v1.RefreshRequest) (*v1.RefreshResponse, error) {
	letter := s.left[0]
	s.left = s.left[1:]
	switch letter {
	case 'n':
		return &v1.RefreshResponse{RefreshToken: new(rand.Text())}, nil
	case 'e':
		return &v1.RefreshResponse{RefreshToken: &req.RefreshToken}, nil
	case 'u':
		return nil, connect.NewError(connect.CodeUnavailable, errors.New("no leader"))
	}
	return nil, connect.NewError(connect.CodeAborted, errors.New("log in again"))
}

func TestCheck(t *testing.T) {
	const long = Apart + time.Second
	for name, c := range map[string]struct {
		script      string // with theft, owner and thief take turns
		theft, loss float64
		pause       time.Duration
		want        string
		excusable   bool
	}{
		"an outage":               {script: "nun"},
		"a false logout":          {script: "nr", want: "by mistake", excusable: true},
		"a copy that is not used": {script: "rr", theft: 1, want: "by mistake", excusable: true},
		"an echo":                 {script: "e", want: "the same refresh token"},
		"a copy that stops":       {script: "nnnnnnnr", theft: 1, pause: long},
		"a copy that goes on":     {script: "nnnnnnnn", theft: 1, pause: long, want: "after 4", excusable: true},
		"close refreshes":         {script: "nnnnnnnn", theft: 1, pause: Quiet},
		"lost refreshes":          {script: "nnnnnnnn", theft: 1, loss: 1, pause: long},
		"only the owner is out":   {script: "nnrn", theft: 1, want: "after another was refused"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster, began := &script{c.script}, time.Now()
				cfg := Config{Tabs: 1, Theft: c.theft, Loss: c.loss, Timeout: time.Second}
				b := New(cluster, cfg, mathrand.New(mathrand.NewPCG(1, 1)))
				for cluster.left != "" {
					b.Visit(t.Context())
					b.UseCopy(t.Context())
					time.Sleep(c.pause)
				}
				before, after := Excuse{To: began.Add(-1)}, Excuse{From: time.Now().Add(1)}
				_, got := Check([]*Browser{b}, before, after, Excuse{From: began, Spares: firstKey.Revision})
				if (len(got) > 0) != (c.want != "") || len(got) > 0 && !strings.Contains(got[0].What, c.want) {
					t.Errorf("got %v, want %q", got, c.want)
				}
				if _, left := Check([]*Browser{b}, Excuse{From: began}); (len(left) < len(got)) != c.excusable {
					t.Errorf("an excuse leaves %v of %v", left, got)
				}
			})
		})
	}
}
