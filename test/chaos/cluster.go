package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/test/chaos/report"
	"github.com/keyquorum/keyquorum/test/judge"
)

// lookEvery is the interval between two status requests to a node.
const lookEvery = 250 * time.Millisecond

// node is a member, running in a container.
type node struct {
	// container is the state before the run.
	container
	api *rpcclient.Client

	mu     sync.Mutex
	status *v1.StatusResponse // the last answer; nil if the node did not answer
	looked time.Time          // when it came
	known  *v1.Member         // as the node last described itself
	states []report.State
	// stale is the age of the node's state in each second of the run, the highest that it reported.
	stale map[time.Duration]time.Duration
}

// now returns the node's latest status; nil if it does not answer.
func (n *node) now() *v1.StatusResponse {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.status
}

// member returns the node's latest known description, even if the node does not answer now.
func (n *node) member() *v1.Member {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.known
}

// role returns the node's latest role.
func (n *node) role() report.Role {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.states) == 0 {
		return report.Silent
	}
	return n.states[len(n.states)-1].Role
}

// cluster has the nodes of one compose project.
type cluster struct {
	nodes []*node
	// app is a client of all nodes, and apps are those of applications, which verify tokens from their own memory too.
	app  *rpcclient.Client
	apps []*client.Client
	// gateway is one more such application.
	gateway *gateway
	// config is the applications'.
	config client.Config
	// ca is the file with the certificates of the cluster's CA.
	ca     string
	began  time.Time
	clocks judge.Clocks
	// off has the times at which the clocks of a majority were wrong.
	off []period
}

// serviceOf returns the name of a member's service, which can have another name than the member.
func (c *cluster) serviceOf(member string) string {
	for _, n := range c.nodes {
		if n.member().GetName() == member {
			return n.service()
		}
	}
	return member
}

type period struct{ from, to time.Time }

// clocksOff returns by how much the clocks of a majority were wrong during the operation. After clocks were ahead, they have to catch up
// with the log's time.
func (c *cluster) clocksOff(o *judge.Op) time.Duration {
	for _, p := range c.off {
		if o.Ended.After(p.from) && o.Began.Before(p.to.Add(clockError)) {
			return clockError
		}
	}
	return 0
}

// isNode reports whether a container runs a member.
func isNode(c container) bool {
	return filepath.Base(c.Path) == "keyquorum" && len(c.Args) > 0 && c.Args[0] == "serve"
}

// newCluster creates clients for the nodes. operator is the folder that "keyquorum setup" creates for an operator.
func newCluster(ctx context.Context, nodes []container, operator string) (c *cluster, err error) {
	c = &cluster{began: time.Now(), clocks: judge.Clocks{Every: lookEvery}}
	var own rpcclient.TLSFiles // copies that belong to this process's user, since files of other users are refused
	for name, to := range map[string]*string{"ca.crt": &own.CA, "tls.crt": &own.Certificate, "tls.key": &own.Key} {
		text, err := os.ReadFile(filepath.Join(operator, name))
		if err != nil {
			return nil, fmt.Errorf("an operator's certificate is needed: %w", err)
		}
		*to = filepath.Join(os.TempDir(), name)
		if err := os.WriteFile(*to, text, 0o600); err != nil {
			return nil, err
		}
	}
	c.ca = own.CA
	files, counted := rpcclient.WithTLS(own), rpcclient.WithInterceptors(judge.Attempts)
	var addresses []string
	for _, found := range nodes {
		n := &node{container: found, stale: make(map[time.Duration]time.Duration)}
		address := n.service() + ":" + rpcclient.DefaultPort
		if n.api, err = rpcclient.New([]string{address}, files, rpcclient.InOrder(), rpcclient.WithTimeout(0), counted); err != nil {
			return nil, err
		}
		c.nodes, addresses = append(c.nodes, n), append(addresses, address)
	}
	c.config = client.Config{Addrs: addresses, CAFile: own.CA, CertFile: own.Certificate, KeyFile: own.Key, WrapTransport: judge.Answers}
	for range apps {
		app, err := client.New(c.config)
		if err != nil {
			return nil, err
		}
		c.apps = append(c.apps, app)
	}
	if c.gateway, err = startGateway(ctx, "127.0.0.1:7480", c.config); err != nil {
		return nil, err
	}
	c.app, err = rpcclient.New(addresses, files, rpcclient.WithoutDiscovery(), rpcclient.WithTimeout(0), counted)
	return c, err
}

// watch requests the status of each node regularly, until the context ends.
func (c *cluster) watch(ctx context.Context) (wait func()) {
	var all sync.WaitGroup
	for _, n := range c.nodes {
		all.Go(func() {
			for pause(ctx, lookEvery) == nil {
				c.look(ctx, n)
			}
		})
	}
	return all.Wait
}

// look requests a node's status once, and records the answer.
func (c *cluster) look(ctx context.Context, n *node) {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	asked := time.Now()
	status, err := n.api.Status(ctx)
	if errors.Is(context.Cause(ctx), context.Canceled) {
		return
	}
	c.readClock(status, asked)
	s := report.State{From: asked.Sub(c.began), Term: status.GetTerm()}
	switch {
	case err != nil:
		status, s.Role, s.Why = nil, report.Silent, kindOf(err)
	case !status.GetReady():
		s.Role = report.NotReady
		s.Why, _, _ = strings.Cut(status.GetNotReadyBecause(), ":") // the rest has numbers that change
	case status.GetLeaderId() == status.GetNode().GetNodeId():
		s.Role = report.Leader
	case status.GetNode().GetReplica():
		s.Role = report.Replica
	default:
		s.Role = report.Follower
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.status, n.looked = status, time.Now()
	if status != nil {
		n.known = status.GetNode()
		second := asked.Sub(c.began).Truncate(time.Second)
		n.stale[second] = max(n.stale[second], status.GetStaleness().AsDuration())
	}
	n.states = extend(n.states, s, time.Since(c.began))
}

// quick is how long an answer may take if the time in it is to be compared with the local time.
const quick = 200 * time.Millisecond

// readClock records how far a node's time is ahead of the local time, which counts as the true time.
func (c *cluster) readClock(status *v1.StatusResponse, asked time.Time) {
	now, name := time.Now(), c.serviceOf(status.GetNode().GetName())
	switch clock := status.GetClock(); {
	case status == nil || now.Sub(asked) > quick:
	case clock.GetKnown():
		theirs := clock.GetTime().AsTime()
		c.clocks.Add(name, judge.Reading{At: asked, Low: theirs.Sub(now), High: theirs.Sub(asked), Known: true})
	default:
		c.clocks.Unknown(name, asked)
	}
}

// clockProof returns what the node's latest status says about its wrong clock; empty if it says nothing.
func (n *node) clockProof() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	clock := n.status.GetClock()
	off := clock.GetTime().AsTime().Add(clock.GetOffset().AsDuration()).Sub(n.looked)
	switch {
	case n.status == nil:
		return ""
	case clock.GetOffset() == nil:
		return "the node did not know the time any more"
	case off.Abs() < quick:
		return ""
	}
	return fmt.Sprintf("the node's own clock was off by %v at the end", off.Round(time.Millisecond))
}

// statuses returns the latest status of each node as a call.
func (c *cluster) statuses() (calls []report.Call) {
	for _, n := range c.nodes {
		n.mu.Lock()
		s := n.states[len(n.states)-1]
		n.mu.Unlock()
		calls = append(calls, report.Call{From: s.From, To: s.To, Kind: "status", Node: n.service(), Outcome: string(s.Role), Details: s.Why})
	}
	return calls
}

// extend adds a state that was seen until now. If the last state is the same, it becomes longer.
func extend(states []report.State, s report.State, now time.Duration) []report.State {
	s.To = now
	if len(states) == 0 {
		return append(states, s)
	}
	last := &states[len(states)-1]
	if last.Role == s.Role && last.Term == s.Term && last.Why == s.Why {
		last.To = now
		return states
	}
	last.To = s.From
	return append(states, s)
}

// kindOf returns the kind of a client error, without the parts that differ from call to call.
func kindOf(err error) string {
	if e, ok := errors.AsType[*rpcclient.Error](err); ok {
		return e.Kind().Error()
	}
	return err.Error()
}

// leader returns the node that leads in the highest term; nil if none does.
func (c *cluster) leader() (leader *node) {
	for _, n := range c.nodes {
		s := n.now()
		leads := s.GetLeaderId() != "" && s.GetLeaderId() == s.GetNode().GetNodeId()
		if leads && (leader == nil || s.GetTerm() > leader.now().GetTerm()) {
			leader = n
		}
	}
	return leader
}

// unsettled returns why the cluster is not complete. It is complete ("") when every node is ready, and every node that is not a
// replica votes.
func (c *cluster) unsettled() string {
	switch leader := c.leader(); {
	case leader == nil:
		return "no node leads"
	case leader.now().GetClock().GetAdvice() != "":
		return "no token is issued: " + leader.now().GetClock().GetAdvice()
	}
	for _, n := range c.nodes {
		switch s := n.now(); {
		case s == nil:
			return n.service() + " does not answer"
		case !s.GetReady():
			return n.service() + " is not ready: " + s.GetNotReadyBecause()
		case s.GetNode().GetJoining():
			return n.service() + " does not vote yet"
		}
	}
	return ""
}

// settle waits until the cluster is complete.
func (c *cluster) settle(ctx context.Context, within time.Duration) error {
	ctx, cancel := context.WithTimeoutCause(ctx, within, fmt.Errorf("not whole after %v", within))
	defer cancel()
	for c.unsettled() != "" {
		if err := pause(ctx, lookEvery); err != nil {
			return fmt.Errorf("%w: %s", err, c.unsettled())
		}
	}
	return nil
}
