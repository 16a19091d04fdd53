package run

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
	"github.com/keyquorum/keyquorum/internal/server/memnode"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Demo shows what Keyquorum does, with three real nodes.
type Demo struct {
	out      *cli.Printer
	version  string
	dir      string
	clock    *memnode.Clock
	keyring  *seal.Keyring
	nodes    []*demoNode // the last ones may have been killed
	ada, bob *v1.IssueResponse
}

type demoNode struct {
	*server.Server
	client *rpcclient.Client
	conns  conns.Set
	// end stops the node, and returns the same error each time.
	end func() error
}

// demoTiming makes elections fast, as messages need no time on loopback.
var demoTiming = timing.Timing{Heartbeat: 250 * time.Millisecond, Stable: 200 * time.Millisecond, Drain: 5 * time.Second}

func (d *Demo) Run(ctx context.Context, s *cli.Session) (err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	// If the reader closes the pipe, as head does, the demo must still clean up before the process ends.
	defer cli.SurviveClosedPipes()()
	d.out, d.version, d.clock = s.Out, s.Version, memnode.NewClock()
	if d.keyring, err = seal.NewKeyring(); err != nil {
		return err
	}
	if d.dir, err = os.MkdirTemp("", "keyquorum-demo-"); err != nil {
		return fmt.Errorf("create a temporary folder: %w", err)
	}
	defer func() {
		for _, n := range d.nodes {
			err = errors.Join(err, n.end())
		}
		err = errors.Join(err, os.RemoveAll(d.dir))
	}()
	started := time.Now()
	for i, chapter := range []struct {
		title string
		run   func(context.Context) error
	}{
		{"Three nodes, one cluster", d.found},
		{"Ada and Bob log in", d.logIn},
		{"Any node verifies, from its own memory", d.verify},
		{"Ada's token expires, and the cluster rotates her key", d.expire},
		{"Ada's laptop is stolen: revoke", d.revoke},
		{"The leader is killed", d.killLeader},
		{"The killed node comes back", d.comeBack},
		{"The quorum is lost, and grace keeps a page readable", d.loseQuorum},
		{"A copied refresh token is detected", d.copyRefreshToken},
		{"A copy of a login that is bound to a device is refused", d.copyBoundLogin},
	} {
		s.Out.Printf("\n%s\n", s.Out.Paint(cli.Bold, fmt.Sprintf("%d. %s", i+1, chapter.title)))
		if err := chapter.run(ctx); err != nil || s.Out.Err() != nil {
			return err
		}
	}
	s.Out.Printf("\nThat was Keyquorum, in %.1f s. Try it yourself: %s dev\n", time.Since(started).Seconds(), cli.Invoked())
	return nil
}

func (d *Demo) say(format string, args ...any) { d.out.Paragraph("   "+format, args...) }

// launch starts a node. If it ran before, it finds its data.
func (d *Demo) launch(name string) error {
	n := new(demoNode)
	var seeds []string
	for _, other := range d.nodes {
		seeds = append(seeds, other.GossipAddress)
	}
	var err error
	n.Server, err = server.Open(server.Config{
		Settings: server.Settings{
			DataDir: filepath.Join(d.dir, name), Listen: "127.0.0.1:0", RaftListen: "127.0.0.1:0", GossipListen: "127.0.0.1:0",
			Join: seeds, Settings: node.Settings{Name: name},
		},
		Node: node.Config{
			Version: d.version, Keyring: d.keyring, Timing: demoTiming, Logger: slog.New(slog.DiscardHandler),
			Wall: d.clock.Wall, Mono: d.clock.Mono,
		},
		Conns: &n.conns,
	})
	if err != nil {
		return fmt.Errorf("start %s: %w", name, err)
	}
	n.end = memnode.Start(n.Run)
	d.nodes = append(d.nodes, n)
	n.client, err = rpcclient.New([]string{n.RPCAddress}, rpcclient.InOrder())
	return err
}

// leader waits until one of the running nodes leads, and returns its index.
func (d *Demo) leader(ctx context.Context) (at int, err error) {
	err = cli.Poll(ctx, "a leader", func() (bool, error) {
		at = slices.IndexFunc(d.nodes, func(n *demoNode) bool { return n.Leading() })
		return at >= 0, nil
	})
	return at, err
}

// everywhere verifies a token at every running node, and returns an error if an answer is not the expected one.
func (d *Demo) everywhere(ctx context.Context, what string, token string, want v1.VerifyResponse_Reason) error {
	var answers []string
	for _, n := range d.nodes {
		started := time.Now()
		res, err := insist(ctx, n.client.Verify, &v1.VerifyRequest{Token: token})
		if err != nil {
			return err
		}
		if res.GetReason() != want {
			return fmt.Errorf("%s at %s: the answer is %s, but should be %s", what, n.Name(), res.GetReason(), want)
		}
		answers = append(answers, fmt.Sprintf("%s in %s", n.Name(), since(started)))
	}
	verdict := d.out.Paint(cli.Green, "valid")
	if want != v1.VerifyResponse_NONE {
		verdict = d.out.Paint(cli.Red, "refused, "+want.String())
	}
	d.say("%s: %s (%s)", what, verdict, strings.Join(answers, ", "))
	return nil
}

// insist repeats a call that got no answer: with the demo's timing, a slow disk is enough for an election.
func insist[Req, Res any](ctx context.Context, call func(context.Context, *Req) (*Res, error), req *Req) (*Res, error) {
	return cli.Persist(ctx, func() (*Res, error) { return call(ctx, req) })
}

func tokenFor(user string, ttl time.Duration) *v1.IssueRequest {
	return &v1.IssueRequest{User: user, Ttl: durationpb.New(ttl)}
}

func (d *Demo) found(ctx context.Context) error {
	for _, name := range []string{"north", "east", "west"} {
		if err := d.launch(name); err != nil {
			return err
		}
	}
	started := time.Now()
	if _, err := insist(ctx, d.nodes[0].client.Init, &v1.InitRequest{}); err != nil {
		return err
	}
	for _, n := range d.nodes {
		if err := cli.Poll(ctx, n.Name()+" and all voters", func() (bool, error) {
			status, err := n.client.Status(ctx)
			return status.GetReady() && len(status.GetMembers()) == len(d.nodes) && len(admin.Unfinished(status)) == 0, err
		}); err != nil {
			return err
		}
	}
	d.say("Founded at %s. The others found it by gossip, joined, and vote. This took %s.", d.nodes[0].Name(), since(started))
	for _, n := range d.nodes {
		d.say("  %-5s  http://%s", n.Name(), n.RPCAddress)
	}
	d.say("Each node keeps its log in %s. All keys in it are encrypted.", d.dir)
	return nil
}

func (d *Demo) logIn(ctx context.Context) (err error) {
	d.say("The application has checked their passwords, which Keyquorum never sees. It asks %s for tokens.", d.nodes[2].Name())
	if d.bob, err = insist(ctx, d.nodes[2].client.Issue, tokenFor("bob", time.Hour)); err != nil {
		return err
	}
	if d.ada, err = insist(ctx, d.nodes[2].client.Issue, tokenFor("ada", 3*time.Second)); err != nil {
		return err
	}
	d.say("  ada  valid for 3 s, signed with her new key %s", d.ada.GetKeyId())
	d.say("  bob  valid for 1 h, signed with his new key %s", d.bob.GetKeyId())
	return nil
}

func (d *Demo) verify(ctx context.Context) error {
	if err := d.everywhere(ctx, "Ada's token", d.ada.GetToken(), v1.VerifyResponse_NONE); err != nil {
		return err
	}
	forged := []byte(d.bob.GetToken())
	last := len(forged) - 10
	forged[last] = map[bool]byte{true: 'B', false: 'A'}[forged[last] == 'A']
	return d.everywhere(ctx, "Bob's token with one letter changed", string(forged), v1.VerifyResponse_SIGNATURE_INVALID)
}

func (d *Demo) expire(ctx context.Context) error {
	old, expiry := d.ada, d.ada.GetExpiresAt().AsTime()
	d.say("Nobody has to ask for it: the leader waits for %s.", expiry.Local().Format(time.TimeOnly))
	var key string
	for _, n := range d.nodes {
		if err := cli.Poll(ctx, "the rotation of ada's key", func() (bool, error) {
			res, err := n.client.ListSessions(ctx, &v1.SessionServiceListRequest{})
			if err != nil || len(res.GetSessions()) == 0 {
				return false, err
			}
			key = res.GetSessions()[0].GetKeyId() // ada's: she is the first
			return key != old.GetKeyId(), nil
		}); err != nil {
			return err
		}
	}
	d.say("Her new key is %s. All nodes have it %s after the expiry.", key, since(expiry))
	err := d.everywhere(ctx, "The old token", old.GetToken(), v1.VerifyResponse_EXPIRED)
	if err == nil {
		d.ada, err = insist(ctx, d.nodes[0].client.Issue, tokenFor("ada", time.Hour))
	}
	if err != nil {
		return err
	}
	return d.everywhere(ctx, "A new token, signed with the new key", d.ada.GetToken(), v1.VerifyResponse_NONE)
}

func (d *Demo) revoke(ctx context.Context) error {
	started := time.Now()
	if _, err := insist(ctx, d.nodes[1].client.Revoke, &v1.RevokeRequest{User: "ada"}); err != nil {
		return err
	}
	d.say("Revoked at %s, in %s.", d.nodes[1].Name(), since(started))
	if err := d.everywhere(ctx, "Ada's token, valid for another hour", d.ada.GetToken(), v1.VerifyResponse_KEY_NOT_FOUND); err != nil {
		return err
	}
	return d.everywhere(ctx, "Bob's token", d.bob.GetToken(), v1.VerifyResponse_NONE)
}

func (d *Demo) killLeader(ctx context.Context) error {
	at, err := d.leader(ctx)
	if err != nil {
		return err
	}
	died, victim := time.Now(), d.nodes[at]
	victim.conns.Close()
	d.nodes = slices.Delete(d.nodes, at, at+1)
	defer func() { d.nodes = append(d.nodes, victim) }()
	d.say("%s, the leader, is gone without a warning. The others have to notice, and elect a new leader.", victim.Name())
	verified := 0
	for err = errors.New("no leader yet"); err != nil; {
		for _, n := range d.nodes {
			if res, err := n.client.Verify(ctx, &v1.VerifyRequest{Token: d.bob.GetToken()}); err != nil || !res.GetValid() {
				return errors.Join(err, errors.New(n.Name()+" does not accept Bob's token while there is no leader"))
			}
			verified++
		}
		attempt, cancel := context.WithTimeout(ctx, 250*time.Millisecond)
		d.ada, err = d.nodes[0].client.Issue(attempt, tokenFor("ada", time.Hour))
		cancel()
	}
	d.say("Issuing works again after %s. Verifying never stopped: %d of %d verifications succeeded meanwhile.", since(died), verified, verified)
	return d.everywhere(ctx, "Ada's new token", d.ada.GetToken(), v1.VerifyResponse_NONE)
}

// restart starts killed nodes again, and waits until all nodes are ready.
func (d *Demo) restart(ctx context.Context, victims ...*demoNode) error {
	for _, victim := range victims {
		if err := victim.end(); err != nil {
			return fmt.Errorf("end %s: %w", victim.Name(), err)
		}
	}
	d.nodes = slices.DeleteFunc(d.nodes, func(n *demoNode) bool { return slices.Contains(victims, n) })
	for _, victim := range victims {
		if err := d.launch(victim.Name()); err != nil {
			return err
		}
	}
	for _, n := range d.nodes {
		if err := AwaitReady(ctx, n.Node); err != nil {
			return err
		}
	}
	return nil
}

func (d *Demo) comeBack(ctx context.Context) error {
	victim, started := d.nodes[2], time.Now()
	if err := d.restart(ctx, victim); err != nil {
		return err
	}
	d.say("%s has restarted, read its log from disk and caught up, in %s.", victim.Name(), since(started))
	return d.everywhere(ctx, "The token issued without it", d.ada.GetToken(), v1.VerifyResponse_NONE)
}

func since(t time.Time) time.Duration { return time.Since(t).Round(100 * time.Microsecond) }
