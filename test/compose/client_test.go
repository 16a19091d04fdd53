//go:build linux

package compose

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// ask runs the local keyquorum binary against one node.
func (d *deployment) ask(node, stdin string, args ...string) result {
	d.Helper()
	r := d.run(interrupted, stdin, slices.Concat([]string{d.keyquorum}, args, d.operator, []string{"--addr", d.addresses[node], "--timeout", "5s"})...)
	if r.code == 2 {
		d.Fatal(r.errors)
	}
	return r
}

// issue issues a token at a node. It retries while there is no leader.
func (d *deployment) issue(node, subject string) string {
	d.Helper()
	var r result
	d.await(node+" issues a token", func() bool {
		r = d.ask(node, "", "issue", subject, "--ttl", "1h")
		return r.code == 0
	})
	token := strings.TrimSpace(r.out)
	d.issued = append(d.issued, token)
	return token
}

// valid waits until each node has verified a token as valid. A node may first fail to answer, but must not return another
// verdict.
func (d *deployment) valid(token string, at ...string) {
	d.Helper()
	d.judged("valid", token, at...)
}

// revoked waits until each node has refused a token whose key was revoked. A node may first fail to answer, but must never
// accept the token.
func (d *deployment) revoked(token string, at ...string) {
	d.Helper()
	d.judged("KEY_NOT_FOUND", token, at...)
}

func (d *deployment) judged(want, token string, at ...string) {
	d.Helper()
	for _, node := range at {
		d.await(node+" judges a token", func() bool {
			verdict := d.verdict(node, token)
			if verdict != "" && verdict != want {
				d.Fatalf("%s calls a token %s, want %s", node, verdict, want)
			}
			return verdict != ""
		})
	}
}

// verdict returns a node's verdict; empty if there is none.
func (d *deployment) verdict(node, token string) string {
	d.Helper()
	r := d.ask(node, token, "verify", "--json")
	if r.code == 3 {
		return ""
	}
	var v struct {
		Valid  bool
		Reason string
	}
	if err := json.Unmarshal([]byte(r.out), &v); err != nil || v.Valid != (r.code == 0) {
		d.Fatalf("%s: exit code %d, %s%s", node, r.code, r.out, r.errors)
	}
	if v.Valid {
		return "valid"
	}
	return v.Reason
}

// status is a node's view of the cluster. The zero value means that there was no answer.
type status struct {
	ClusterID    string `json:"clusterId"`
	LeaderID     string `json:"leaderId"`
	AppliedIndex string
	Members      []member
}

type member struct {
	ID   string `json:"nodeId"`
	Name string
	Role string
}

// status returns a node's view of the cluster. It ignores the exit code: the command also reports that it cannot reach the
// other nodes, and from outside the containers' network it cannot.
func (d *deployment) status(node string) (s status) {
	d.Helper()
	if r := d.ask(node, "", "status", "--json"); r.out != "" {
		if err := json.Unmarshal([]byte(r.out), &s); err != nil {
			d.Fatalf("%s: %v in %q", node, err, r.out)
		}
	}
	return s
}

func (s status) applied() uint64 {
	n, _ := strconv.ParseUint(s.AppliedIndex, 10, 64)
	return n
}

func (s status) leader() string {
	for _, m := range s.Members {
		if m.ID == s.LeaderID {
			return m.Name
		}
	}
	return ""
}

func (s status) voters() int {
	n := 0
	for _, m := range s.Members {
		if m.Role == "VOTER" {
			n++
		}
	}
	return n
}

// awaitComplete waits until every node is a voter and one leads, and returns the leader's view of the cluster.
func (d *deployment) awaitComplete() (s status) {
	d.Helper()
	d.await("three voters, one of which leads", func() bool {
		s = d.status("node1")
		return s.voters() == len(nodes) && s.leader() != ""
	})
	return s
}
