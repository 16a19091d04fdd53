package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// fault is something that can go wrong with a node.
type fault struct {
	name, row string
	// who are the targets for which it can be chosen; see step.
	who []string
	// unsafe is set if the fault deletes data, or needs a cluster that was created for the run. On other clusters it is left
	// out unless requested.
	unsafe bool
	begin  func(context.Context, target) (effect, error)
}

// target is a node that gets a fault, possibly together with others.
type target struct {
	*node
	run  *run
	with []*node
	// was is the state of the node's container before the fault.
	was container
}

// effect is a fault that is in effect.
type effect struct {
	// what follows the node's name: "is paused".
	what string
	// end undoes what restore does not undo, and returns a proof that the fault had an effect; empty if there is none.
	end func(context.Context) (proof string, err error)
}

// errCannot means that this kernel or this engine does not support a fault.
var errCannot = errors.New("not possible here")

var (
	voters    = []string{"leader", "follower"}
	members   = []string{"leader", "follower", "replica"}
	followers = []string{"follower"}
	clocks    = []string{"leader", "follower", "minority", "majority"}
)

// clockError is the most that a fault puts clocks off.
const clockError = 30 * time.Second

// faults are all kinds of fault. Each row stands for one area in which things go wrong. A run has one fault from each row.
var faults = []fault{
	{name: "kill", row: "process", who: voters, begin: ended("kill", "killed")},
	{name: "stop", row: "process", who: voters, begin: ended("stop", "stopped in good order")},
	{name: "restart", row: "process", who: voters, begin: ended("restart", "restarted")},
	{name: "pause", row: "process", who: members, begin: paused},

	{name: "cpu", row: "resources", who: voters, begin: slowed},
	{name: "memory", row: "resources", who: followers, begin: replaced("short of memory", func(host map[string]any) error {
		host["Memory"], host["MemorySwap"] = 8<<20, 8<<20
		return nil
	}, starved)},

	{name: "burst", row: "callers", who: voters, begin: burst},
	{name: "crash-loop", row: "callers", who: voters, begin: crashLoop},

	{name: "disconnect", row: "network", who: voters, unsafe: true, begin: disconnected},

	{name: "cut", row: "links", who: members, begin: beside("cut off from the others", "cut", "--peers")},
	{name: "deaf", row: "links", who: voters, begin: beside("deaf: it sends to the others, and receives nothing", "cut", "--direction=in", "--peers")},
	{name: "mute", row: "links", who: voters, begin: beside("mute: it receives from the others, and sends nothing", "cut", "--direction=out", "--peers")},
	{name: "rate", row: "links", who: voters, begin: beside("on links of 10 kB/s", "rate", "--bytes=10000", "--peers")},

	{name: "loss", row: "packets", who: voters, begin: beside("losing a fifth of its packets", "packets", "--loss=0.2", "--peers")},
	{name: "delay", row: "packets", who: voters, begin: beside("far away: packets take 40 to 80 ms", "packets", "--delay=40ms", "--jitter=40ms", "--peers")},

	{name: "clock-ahead", row: "clocks", who: clocks, begin: wrongClock("30 s ahead", "--wall="+clockError.String())},
	{name: "clock-behind", row: "clocks", who: clocks, begin: wrongClock("30 s behind", "--wall=-"+clockError.String())},
	{name: "clock-drift", row: "clocks", who: clocks, begin: wrongClock("gaining 0.1 s a second", "--drift=0.1")},

	{name: "files", row: "limits", who: voters, begin: beside("unable to open files and connections", "limit", "--files=8")},
	{name: "file-size", row: "limits", who: voters, begin: beside("unable to write", "limit", "--file-size=4096")},

	{name: "disk-lost", row: "disk lost", who: followers, unsafe: true, begin: wiped},

	{name: "disk-full", row: "disk full", who: []string{"replica"}, unsafe: true, begin: beside("on a full disk", "fill", "--dir")},

	{name: "fsync", row: "bad disk", who: followers, begin: replaced("on a disk that cannot sync", func(host map[string]any) error {
		host["SecurityOpt"] = []string{"no-new-privileges", `seccomp={"defaultAction":"SCMP_ACT_ALLOW","syscalls":[` +
			`{"names":["fsync","fdatasync"],"action":"SCMP_ACT_ERRNO","errnoRet":5}]}`}
		return nil
	}, nil)},
	{name: "slow-disk", row: "bad disk", who: voters, begin: replaced("on a disk that writes 50 kB/s", func(host map[string]any) error {
		device, err := disk()
		host["BlkioDeviceWriteBps"] = []map[string]any{{"Path": device, "Rate": 50_000}}
		return err
	}, waited)},
}

// ended stops or kills the node's process through the engine.
func ended(how, what string) func(context.Context, target) (effect, error) {
	return func(ctx context.Context, t target) (effect, error) {
		return effect{what: what, end: func(ctx context.Context) (string, error) {
			now, err := t.run.engine.inspect(ctx, t.ID)
			if err != nil || now.State.StartedAt != t.was.State.StartedAt {
				return "the process was started anew", err
			}
			return fmt.Sprintf("the process ended with exit code %d", now.State.ExitCode), nil
		}}, t.run.engine.post(ctx, t.ID, how, nil)
	}
}

func paused(ctx context.Context, t target) (effect, error) {
	return effect{what: "paused", end: func(context.Context) (string, error) {
		if t.now() != nil {
			return "", nil
		}
		return "it answered nothing", nil
	}}, t.run.engine.post(ctx, t.ID, "pause", nil)
}

// slowed limits the node to a fiftieth of a CPU.
func slowed(ctx context.Context, t target) (effect, error) {
	before, err := t.run.engine.stats(ctx, t.ID)
	if err != nil {
		return effect{}, err
	}
	return effect{what: "short of CPU time", end: func(ctx context.Context) (string, error) {
		after, err := t.run.engine.stats(ctx, t.ID)
		if err != nil || after.CPU.Throttling.Periods <= before.CPU.Throttling.Periods {
			return "", err
		}
		return fmt.Sprintf("it had to wait for the CPU in %d periods of 100 ms", after.CPU.Throttling.Periods-before.CPU.Throttling.Periods), nil
	}}, t.run.engine.post(ctx, t.ID, "update", map[string]any{"NanoCpus": 20_000_000})
}

// starved returns a proof that a container has reached its memory limit. If memory has just become free again, the proof is that many pages
// had to be read from disk.
func starved(ctx context.Context, t target, id string) (string, error) {
	s, err := t.run.engine.stats(ctx, id)
	if err != nil || s.Memory.Limit == 0 || s.Memory.Usage < s.Memory.Limit/10*9 && s.Memory.Stats.Pgmajfault < 1000 {
		return "", err
	}
	return fmt.Sprintf("it had none left, and read %d pages from disk", s.Memory.Stats.Pgmajfault), nil
}

// waited returns a proof that the node's writes to its disk took long.
func waited(ctx context.Context, t target, _ string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+t.service()+":7403/metrics", http.NoBody)
	if err != nil {
		return "", err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", nil // without a probe port or an answer there is no proof
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	var sum, count float64
	for line := range strings.Lines(string(text)) {
		_, text, _ := strings.Cut(strings.TrimSpace(line), "} ")
		value, _ := strconv.ParseFloat(text, 64)
		switch {
		case strings.HasPrefix(line, "keyquorum_store_write_seconds_sum"):
			sum += value
		case strings.HasPrefix(line, "keyquorum_store_write_seconds_count"):
			count += value
		}
	}
	if sum < count/25 || count == 0 { // most writes are one page of the journal, which takes 80 ms on the slow disk
		return "", err
	}
	return fmt.Sprintf("its %.0f writes took %.2f s each", count, sum/count), err
}

// disconnected removes the node from all its networks. The node has new addresses afterwards.
func disconnected(ctx context.Context, t target) (effect, error) {
	var failed []error
	for name := range t.NetworkSettings.Networks {
		failed = append(failed, t.run.engine.do(ctx, http.MethodPost, "/networks/"+name+"/disconnect", map[string]any{"Container": t.ID}, nil))
	}
	return effect{what: "without any network", end: func(context.Context) (string, error) {
		if t.now() != nil {
			return "", nil
		}
		return "it answered nothing", nil
	}}, errors.Join(failed...)
}

// wiped deletes the node's data. The node returns as a new member with the same name.
func wiped(ctx context.Context, t target) (effect, error) {
	if err := t.run.engine.post(ctx, t.ID, "kill", nil); err != nil {
		return effect{}, err
	}
	return beside("without its disk", "wipe", "--dir")(ctx, t)
}

// beside runs a fault of package sidecar in a container beside the node. If the last flag is "--peers" or "--dir", its value is
// added for the node.
func beside(what, kind string, flags ...string) func(context.Context, target) (effect, error) {
	return func(ctx context.Context, t target) (effect, error) {
		args := append([]string{"sidecar", kind}, flags...)
		switch flags[len(flags)-1] {
		case "--peers":
			peers, err := t.peers(ctx)
			if err != nil {
				return effect{}, err
			}
			args = append(args, strings.Join(peers, ","))
		case "--dir":
			args = append(args, t.dataDir())
		}
		end, err := t.run.sidecar(ctx, t.ID, kind, args)
		return effect{what, end}, err
	}
}

// wrongClock makes the node's wall clock wrong. Only the node's own status proves it.
func wrongClock(what, flag string) func(context.Context, target) (effect, error) {
	return func(ctx context.Context, t target) (effect, error) {
		e, err := beside(what, "clock", flag)(ctx, t)
		if err != nil {
			return e, err
		}
		return effect{what, func(ctx context.Context) (string, error) {
			proof := t.clockProof()
			for end := time.Now().Add(longEnough); proof == "" && time.Now().Before(end) && pause(ctx, steady) == nil; {
				proof = t.clockProof() // one request for the status can time out
			}
			_, err := e.end(ctx)
			return proof, err
		}}, nil
	}
}

// peers returns the addresses of all nodes that do not get the fault. Addresses change when nodes restart.
func (t target) peers(ctx context.Context) (peers []string, err error) {
	for _, other := range t.run.nodes {
		now, err := t.run.engine.inspect(ctx, other.ID)
		if err != nil {
			return nil, err
		}
		for _, place := range now.NetworkSettings.Networks {
			if !slices.Contains(t.with, other) && place.IPAddress != "" {
				peers = append(peers, place.IPAddress)
			}
		}
	}
	return peers, nil
}
