package console

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestPagesShowTheBinding(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, key := newScene(t, event{}, plain), softkey.New()
		expect := func(binding string) {
			t.Helper()
			for _, path := range []string{"/sessions", "/user?name=ada"} {
				for _, tag := range []string{"registered", "bound"} {
					if strings.Contains(s.page(path, ""), `"tag">`+tag+"<") != (tag == binding) {
						t.Errorf("%s is wrong about the tag %q of a session that is %s", path, tag, binding)
					}
				}
			}
		}
		login, err := s.api.Login(t.Context(), &v1.LoginRequest{User: "ada", Label: new("Laptop"), OfferBinding: true})
		s.must(err)
		expect("unbound")
		device, err := s.api.RegisterUnproven(t.Context(), &v1.RegisterRequest{Proof: key.Registration(login.GetBindingChallenge())})
		s.must(err)
		expect("registered")
		testkit.Contains(t, s.page("/token", login.GetRefreshToken()), "can refresh")

		asked, err := s.api.ChallengeUnproven(t.Context(), &v1.ChallengeRequest{Token: device.GetDeviceId()})
		s.must(err)
		tokens, err := s.api.RefreshBoundUnproven(t.Context(), &v1.RefreshBoundRequest{
			Token: device.GetDeviceId(), Proof: key.Proof(asked.GetChallenge()),
		})
		s.must(err)
		expect("bound")
		testkit.Contains(t, s.page("/token", login.GetRefreshToken()), "only with a signature")
		testkit.Contains(t, s.page("/token", tokens.GetToken()), "<dt>Logged in", `"tag">bound<`)
		time.Sleep(time.Second) // until the records are stored
		testkit.Contains(t, rowsOf(s.page("/user?name=ada", "")), "SESSION_BOUND Laptop", "DEVICE_REGISTERED Laptop")
	})
}
