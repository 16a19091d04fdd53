//go:build unix

package lifecycle

import (
	"cmp"
	"errors"
	"net/http"
	"testing"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/softkey"
	"github.com/keyquorum/keyquorum/internal/testkit"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/e2e"
)

// device has the session "phone" of a user, which is bound to its key.
type device struct {
	login
	api  *rpcclient.Client
	key  *softkey.Key
	user string
	// id is empty for an app, which uses DPoP.
	id string
}

// bindings has both ways to bind a session.
var bindings = map[string]func(t *testing.T, api *rpcclient.Client, user string) *device{
	"app": func(t *testing.T, api *rpcclient.Client, user string) *device {
		key := softkey.New()
		res, err := api.Login(t.Context(), &v1.LoginRequest{User: user, Session: "phone", DpopJkt: new(key.Thumbprint())})
		must(t, err)
		return &device{login{res.GetToken(), res.GetRefreshToken()}, api, key, user, ""}
	},
	"browser": func(t *testing.T, api *rpcclient.Client, user string) *device {
		key := softkey.New()
		res, err := api.Login(t.Context(), &v1.LoginRequest{User: user, Session: "phone", OfferBinding: true})
		must(t, err)
		registered, err := api.RegisterUnproven(t.Context(), &v1.RegisterRequest{Proof: key.Registration(res.GetBindingChallenge())})
		must(t, err)
		d := &device{login{res.GetToken(), res.GetRefreshToken()}, api, key, user, registered.GetDeviceId()}
		must(t, d.refresh(t))
		return d
	},
}

// prove returns a request with a proof over a new challenge.
func (d *device) prove(t *testing.T) (*v1.RefreshBoundRequest, error) {
	res, err := d.api.ChallengeUnproven(t.Context(), &v1.ChallengeRequest{Token: cmp.Or(d.id, d.RefreshToken)})
	if d.id != "" {
		return &v1.RefreshBoundRequest{Token: d.id, Proof: d.key.Proof(res.GetChallenge())}, err
	}
	const method, url = http.MethodPost, "https://shop.example/token"
	return &v1.RefreshBoundRequest{
		Token: d.RefreshToken, Proof: d.key.DPoP(method, url, res.GetChallenge()), Method: method, Url: url,
	}, err
}

func (d *device) refresh(t *testing.T) error {
	req, err := d.prove(t)
	if err != nil {
		return err
	}
	res, err := d.api.RefreshBoundUnproven(t.Context(), req)
	d.Token = res.GetToken()
	return err
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestABindingSurvivesARotationOfTheMasterKeyAndARecovery(t *testing.T) {
	testkit.Full(t)
	t.Parallel()
	c := e2e.New(t, 1)
	n := c.Nodes[0]
	n.Flags = []string{"--keyring-interval=1s"}
	c.Found()
	operator := disasterOf(t, c)
	var devices []*device
	for kind, bind := range bindings {
		devices = append(devices, bind(t, c.Client(), kind))
	}
	// survive signs a challenge before an event, and sends the proof after it.
	survive := func(event string, happen func(), want error) {
		proofs := make([]*v1.RefreshBoundRequest, len(devices))
		for i, d := range devices {
			var err error
			proofs[i], err = d.prove(t)
			must(t, err)
		}
		happen()
		n.AwaitReady()
		for i, d := range devices {
			if _, err := d.api.RefreshBoundUnproven(t.Context(), proofs[i]); !errors.Is(err, want) {
				t.Errorf("the %s's proof from before the %s: got %v, want %v", d.user, event, err, want)
			}
			_, err := d.api.Refresh(t.Context(), &v1.RefreshRequest{RefreshToken: d.RefreshToken})
			if !errors.Is(err, rpcclient.ErrNoProof) {
				t.Errorf("the %s's refresh without a proof after the %s: %v", d.user, event, err)
			}
			must(t, d.refresh(t))
			testkit.Contains(t, operator.sh("keyquorum verify --json "+d.Token), `"bound":true`)
		}
	}
	survive("rotation", func() {
		operator.sh("keyquorum keyring rotate " + c.Keyring())
		operator.sh("keyquorum keyring --wait " + c.Keyring())
		operator.sh("keyquorum keyring drop --unused " + c.Keyring())
		n.Terminate()
		n.Start() // without the old master key
	}, nil)
	// The lost cluster may have accepted such a proof after the backup.
	survive("recovery", func() {
		n.Terminate()
		operator.sh(operator.backUpAndEmpty(n))
	}, rpcclient.ErrStaleProof)
}
