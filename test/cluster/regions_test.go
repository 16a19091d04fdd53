package cluster_test

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/node"
	"github.com/keyquorum/keyquorum/node/timing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/cluster"
)

// regions puts the members into the given regions, in this order.
func regions(names ...string) func(*node.Config) {
	return func(cfg *node.Config) {
		for i, region := range names {
			if cfg.Name == fmt.Sprintf("n%d", i+1) {
				cfg.Region = region
			}
		}
	}
}

func preferLeaderIn(t *testing.T, c *cluster.Cluster, region string) {
	t.Helper()
	_, err := c.Leader().Node().Services.Settings.UpdateSettings(cluster.As(t.Context()), &v1.UpdateSettingsRequest{
		Settings: &v1.Settings{LeaderRegion: &region},
	})
	if err != nil {
		t.Fatal(err)
	}
}

// staysLed fails if the leadership changes during the time d.
func staysLed(t *testing.T, by *cluster.Member, d time.Duration) {
	t.Helper()
	term := termOf(t, by)
	time.Sleep(d)
	if !by.Leading() || termOf(t, by) != term {
		t.Errorf("%s leads: %v; its term was %d and is %d", by.Host, by.Leading(), term, termOf(t, by))
	}
}

func termOf(t *testing.T, m *cluster.Member) uint64 {
	t.Helper()
	status, err := m.Node().Services.Cluster.Status(t.Context(), &v1.StatusRequest{})
	if err != nil {
		t.Fatal(err)
	}
	return status.GetTerm()
}

func TestLeadershipMovesToThePreferredRegionAndStays(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Config: regions("eu", "us", "ap")})
		us := c.Members()[1]
		staysLed(t, c.Members()[0], 30*time.Second)
		preferLeaderIn(t, c, "us")
		c.Await("the voter in us to lead", us.Leading)
		us.MustIssue(t, "ada", time.Minute)
		staysLed(t, us, 2*time.Minute)
	})
}

func TestLeadershipStaysWhileNoVoterOfThePreferredRegionIsUp(t *testing.T) {
	in(t, func(t *testing.T) {
		c := cluster.New(t, 3, cluster.Options{Config: regions("eu", "us", "ap")})
		eu, us := c.Members()[0], c.Members()[1]
		c.Kill(us)
		preferLeaderIn(t, c, "us")
		staysLed(t, eu, 2*time.Minute)
		c.Restart(us)
		c.Await("the voter in us to lead", us.Leading)
		staysLed(t, us, time.Minute)
	})
}

func TestLeadershipReturnsAfterAFailover(t *testing.T) {
	in(t, func(t *testing.T) {
		west := "us"
		c := cluster.New(t, 3, cluster.Options{Config: regions("eu", "us", "ap"), Settings: &v1.Settings{LeaderRegion: &west}})
		us := c.Members()[1]
		c.Await("the voter in us to lead", us.Leading)
		c.Partition(us)
		c.Await("another to lead", func() bool { return c.Members()[0].Leading() || c.Members()[2].Leading() })
		interim := c.Members()[0]
		if !interim.Leading() {
			interim = c.Members()[2]
		}
		interim.MustIssue(t, "ada", time.Hour)
		staysLed(t, interim, 30*time.Second)
		c.Heal()
		staysLed(t, interim, 8*time.Second) // a region that has only just returned may fail again
		c.Await("the voter in us to lead again", us.Leading)
		staysLed(t, us, time.Minute)
	})
}

func TestARegionWithoutVotersIsNotPreferred(t *testing.T) {
	in(t, func(t *testing.T) {
		far := "ap"
		c := cluster.New(t, 4, cluster.Options{
			Config: func(cfg *node.Config) {
				regions("eu", "us", "us", "ap")(cfg)
				cfg.Replica = cfg.Region == "ap"
			},
			Settings: &v1.Settings{LeaderRegion: &far},
		})
		staysLed(t, c.Leader(), time.Minute)
		preferLeaderIn(t, c, "nowhere")
		staysLed(t, c.Leader(), time.Minute)
	})
}

func TestAVoterWhoseClockIsWrongIsNotPreferred(t *testing.T) {
	in(t, func(t *testing.T) {
		var mu sync.Mutex
		off := time.Minute
		wall := func() time.Time {
			mu.Lock()
			defer mu.Unlock()
			return time.Now().Add(off)
		}
		west := "us"
		c := cluster.New(t, 3, cluster.Options{
			Config: regions("eu", "us", "ap"), Settings: &v1.Settings{LeaderRegion: &west}, Unfounded: true,
			Wall: func(name string) func() time.Time {
				if name == "n2" {
					return wall
				}
				return nil
			},
		})
		eu, us := c.Members()[0], c.Members()[1]
		c.Found(eu)
		c.Await("three voters", func() bool { return role(t, c, us.UUID) == v1.Member_VOTER && c.Members()[2].Ready() == nil })
		staysLed(t, eu, time.Minute)
		mu.Lock()
		off = 0
		mu.Unlock()
		c.Await("the voter in us to lead", us.Leading)
	})
}

// logs collects the log output of all members.
type logs struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logs) Write(line []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(line)
}

// count returns the number of lines that contain all of the words.
func (l *logs) count(words ...string) (n int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for line := range strings.Lines(l.text.String()) {
		all := true
		for _, w := range words {
			all = all && strings.Contains(line, w)
		}
		if all {
			n++
		}
	}
	return n
}

// spread sets the same round-trip time between all members.
func spread(c *cluster.Cluster, trip time.Duration) {
	for _, a := range c.Members() {
		for _, b := range c.Members() {
			if a != b {
				c.Net.Delay(a.Host, b.Host, trip/2)
			}
		}
	}
}

func TestATimingThatDoesNotGoWithTheDistanceIsReported(t *testing.T) {
	in(t, func(t *testing.T) {
		var log logs
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}})
		time.Sleep(time.Minute)
		if n := log.count("set timing to"); n != 0 {
			t.Errorf("%d warnings while the voters are near", n)
		}
		spread(c, 120*time.Millisecond)
		time.Sleep(time.Minute)
		if n := log.count("level=WARN", "timing is lan", "set timing to wan", "round_trip=120ms"); n != 3 {
			t.Errorf("%d warnings, want one of each voter:\n%s", n, log.text.String())
		}
		time.Sleep(10 * time.Minute)
		if n := log.count("set timing to wan"); n != 3 {
			t.Errorf("%d warnings ten minutes later, want 3", n)
		}
	})
}

// A user who logs in far from the leader waits for the leader once, and not again with the first request.
func TestANewTokenIsKnownFarFromTheLeaderWithoutAskingIt(t *testing.T) {
	in(t, func(t *testing.T) {
		const trip = 80 * time.Millisecond
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) { cfg.Timing = timing.WAN() }})
		spread(c, trip)
		time.Sleep(time.Minute)
		for _, m := range c.Members() {
			var took []time.Duration
			for i := range 21 {
				token := c.Leader().MustIssue(t, fmt.Sprintf("%s-%d", m.Host, i), time.Hour)
				time.Sleep(trip) // the token travels to its user and back
				begun := time.Now()
				if got := m.MustVerify(t, token); got != valid {
					t.Errorf("a new token at %s: %v", m.Host, got)
				}
				took = append(took, time.Since(begun))
			}
			if slices.Sort(took); took[len(took)/2] != 0 {
				t.Errorf("the first verification at %s takes %v", m.Host, took)
			}
		}
	})
}

// max-staleness cannot be changed later. So a cluster of distant voters that is founded with a value for near voters could not
// be repaired.
func TestAClusterIsNotFoundedWithATimingForNearVotersWhereTheyAreFar(t *testing.T) {
	found := func(t *testing.T, trip time.Duration, timing timing.Timing, settings *v1.Settings) error {
		t.Helper()
		c := cluster.New(t, 4, cluster.Options{Unfounded: true, Config: func(cfg *node.Config) {
			cfg.Timing, cfg.Replica = timing, cfg.Name == "n4"
		}})
		spread(c, trip)
		for _, m := range c.Members()[:3] { // replicas do not count
			c.Net.Delay(m.Host, "n4", 0)
		}
		_, err := c.Members()[0].Node().Services.Cluster.Init(cluster.As(t.Context()), &v1.InitRequest{Settings: settings})
		return err
	}
	longer := &v1.Settings{MaxStaleness: durationpb.New(20 * time.Second)}
	for name, tt := range map[string]struct {
		trip     time.Duration
		timing   timing.Timing
		settings *v1.Settings
		refused  bool
	}{
		"lan, near": {40 * time.Millisecond, timing.LAN(), nil, false},
		"lan, far":  {80 * time.Millisecond, timing.LAN(), nil, true},
		"wan, far":  {80 * time.Millisecond, timing.WAN(), nil, false},
		"lan, far, with a max-staleness that goes with any timing": {80 * time.Millisecond, timing.LAN(), longer, false},
	} {
		t.Run(name, func(t *testing.T) {
			in(t, func(t *testing.T) {
				err := found(t, tt.trip, tt.timing, tt.settings)
				var invalid *fault.InvalidError
				switch {
				case !tt.refused && err != nil:
					t.Error(err)
				case tt.refused && !errors.As(err, &invalid):
					t.Errorf("got %v, want a refusal", err)
				case tt.refused && (invalid.Field != "settings.maxStaleness" || !strings.Contains(invalid.Reason, "80ms away") || !strings.Contains(invalid.Reason, "timing set to wan")):
					t.Errorf("the refusal does not name the distance and the setting: %v", err)
				}
			})
		})
	}
}

func TestATimingForFarVotersThatAreNearIsTold(t *testing.T) {
	in(t, func(t *testing.T) {
		var log logs
		c := cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			cfg.Timing = timing.WAN()
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}})
		if got := c.Leader().View().Settings().MaxStaleness; got != 20*time.Second {
			t.Errorf("the bound on staleness is %v, not ten heartbeats", got)
		}
		spread(c, 4*time.Millisecond)
		time.Sleep(30 * time.Second)
		if n := log.count("level=INFO", "timing is wan", "a lost leader is noticed sooner"); n != 3 {
			t.Errorf("%d hints, want one of each voter:\n%s", n, log.text.String())
		}
	})
}

func TestATimingThatOutlastsTheBoundOnStalenessIsReported(t *testing.T) {
	in(t, func(t *testing.T) {
		var log logs
		cluster.New(t, 3, cluster.Options{Config: func(cfg *node.Config) {
			if cfg.Name == "n3" {
				cfg.Timing = timing.WAN()
			}
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		}})
		time.Sleep(30 * time.Second)
		if n := log.count("level=WARN", "node=n3", "max_staleness=5s", "at_least=20s", "set timing to lan"); n != 1 {
			t.Errorf("%d warnings of n3, want 1:\n%s", n, log.text.String())
		}
		if n := log.count("max_staleness="); n != 1 {
			t.Errorf("%d warnings of all, want 1", n)
		}
	})
}
