// Package report describes a chaos run, and writes it as report.json and as one HTML page that opens offline.
package report

import "time"

// Report is the result of a run. Times within it are relative to Started.
type Report struct {
	// Version is that of the nodes.
	Version string
	// Scenario is the name of the scenario, or "random".
	Scenario string
	Seed     uint64
	Started  time.Time
	Duration time.Duration
	// Command runs the same schedule again.
	Command string
	// Interrupted is set if the run was ended early. Error says why it could not be completed; empty if it was.
	Interrupted bool
	Error       string

	Nodes      []Node
	Faults     []Fault
	NotRun     []NotRun
	Violations []Violation
	// Unchecked has the promises that could not be checked, by their ID, with the reason.
	Unchecked map[string]string
	// Reached says how much of a promise the run has exercised, by its ID.
	Reached map[string]string `json:",omitempty"`
	// Calls has the counts and latencies of all calls, by second.
	Calls []Second
}

// Node has the states of one node.
type Node struct {
	Name, Region string
	Voter        bool
	// States are in order, without gaps.
	States []State
}

// Role is what a node reports about itself.
type Role string

// The roles. A Silent node does not answer. A NotReady node says why.
const (
	Leader   Role = "leader"
	Follower Role = "follower"
	Replica  Role = "replica"
	NotReady Role = "not ready"
	Silent   Role = "no answer"
)

// State is a time span in which a node reported the same.
type State struct {
	From, To time.Duration
	Role     Role
	Term     uint64
	// Why is the reason why the node is not ready or does not answer.
	Why string
}

// Fault is one fault that was carried out.
type Fault struct {
	// Kind is its name, such as "pause"; Row is the name of its row of faults, for the summary.
	Kind, Row string
	Nodes     []string
	// What says what was done: "node2 is cut off from all others".
	What     string
	From, To time.Duration
	// Bit is set if there is a proof that it had an effect. Proof is that proof: "1,204 packets were dropped".
	Bit   bool
	Proof string
	// WritesMissing and VerifiesMissing are the longest times without a successful write or verification at any node, from the
	// beginning of the fault until some time after its end.
	WritesMissing, VerifiesMissing time.Duration
}

// NotRun is a kind of fault that this machine does not support, and the reason.
type NotRun struct{ Kind, Why string }

// Violation is a broken promise.
type Violation struct {
	// Promise is its number, such as "P2". What says what went wrong.
	Promise, What string
	At            time.Duration
	// Calls are the calls that show it, and the audit records, which take no time.
	Calls []Call
}

// Call is one call as its caller saw it.
type Call struct {
	From, To time.Duration
	// Node is the node that answered or was called, or the application.
	Kind, User, Node, Outcome string
	// Details are the important parts of the answer: revision, key, verdict.
	Details string
}

// Second has the calls that ended in one second, by the node that was called.
type Second struct {
	At   time.Duration
	Node string
	// Writes and Verifies count successful calls, including verdicts that a token is invalid. Refused counts errors which say
	// that nothing was done. Failed counts timeouts and unknown outcomes.
	Writes, Verifies, Refused, Failed int
	// Invalid counts the verdicts that a token is invalid.
	Invalid int
	// P50 and P99 are the latencies of the successful calls.
	P50, P99 time.Duration
	// Staleness is the greatest age of its state that the node reported in this second, in a verdict or in its status.
	Staleness time.Duration
}
