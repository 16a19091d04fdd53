package model

import "slices"

const (
	maxNodes = 4
	maxLog   = 8
	nobody   = 0xff
)

// Kinds of log entries. There is one key, at most one node that joins, and at most one that leaves.
const (
	issue uint8 = iota + 1
	revoke
	tick
	put
	remove
	forget
)

// State is the whole state of the model. States are compared and hashed as a whole, so a field that has no meaning any more
// must be zero. Times count from the start. A time that can be absent is stored plus one, and zero means absent.
type State struct {
	log      [maxLog]uint8
	commitAt [maxLog]uint8 // when each entry was committed, if Bounds.Age is set
	length   uint8         // of the log, including uncommitted entries
	commit   uint8
	now      uint8
	leader   uint8 // the node that can commit
	revoked  bool  // a Revoke has returned
	issued   bool  // the Issue has returned
	wait     wait
	goodbye  goodbye
	nodes    [maxNodes]node
	verify   verification
	used     used
}

// used counts the events that Bounds limits.
type used struct {
	asks, elections, restarts, restores, revokes, goodbyes uint8
}

// node is one machine.
type node struct {
	key, rev uint8 // the log positions up to which keys and revision are published
	fresh    uint8 // the time up to which the node's state object is proved to be fresh
	believes uint8 // if the node leads, or believes so: one more than the last position that it knew to be committed when it was deposed
	removal  uint8 // the time from which it counts the node that left
	leads    uint8 // if the node leads, or believes so: the time since which it has led
	// heard is the time of the last question received from each node.
	heard [maxNodes]uint8
	round round
	// given is the position that answered the latest question of each node, or unanswered; zero if there was none since the node leads.
	// It is kept only if Bounds.Goodbyes is set. ended are the nodes whose goodbye counts.
	given [maxNodes]uint8
	ended set
}

// unanswered is in node.given while a question has no answer.
const unanswered = 0xff

// goodbye is a message that is under way: node has ended, and the tick at pos was the last that the leader gave it. What runs at the
// node from then on is its next process.
type goodbye struct {
	active            bool
	node, leader, pos uint8
}

// applied returns the position up to which the node has applied the log.
func (n *node) applied() uint8 { return min(n.key, n.rev) }

// Phases of a round.
const (
	noRound uint8 = iota
	sent
	asked    // the question has arrived
	bound    // the question is assigned to a tick
	answered // with a position
	proved   // the state has reached the position, but is not marked as fresh yet
)

// round is one question of a node to the node that it believes to lead.
type round struct {
	phase, leader, pos, noted uint8
	// silence is the time from the node's previous question to this one, by the leader's clock, if Bounds.Silences is set.
	silence uint8
}

// wait is a Revoke that has not returned yet.
type wait struct {
	active      bool
	leader, pos uint8
	acked       uint8 // the nodes known to have applied it
	from        uint8 // the leader's applied position when the Revoke was proposed; used only if VerifiersOfTheEntry is off
	// since is, for each node, the start of the time after which the Revoke no longer waits for it. It is set once the leader
	// has applied the entry.
	since [maxNodes]uint8
}

// has reports whether the key exists after the log is applied up to pos.
func (m *Model) has(s *State, pos uint8) bool {
	there := !m.bounds.Issue
	for _, e := range s.log[:pos] {
		switch e {
		case issue:
			there = true
		case revoke:
			there = false
		default:
		}
	}
	return there
}

// ahead reports whether the token's key is from a later revision than the state at pos.
func (m *Model) ahead(s *State, pos uint8) bool {
	return m.bounds.Issue && !holds(s, issue, pos)
}

// holds reports whether the log has an entry of this kind up to pos.
func holds(s *State, kind, pos uint8) bool {
	return slices.Contains(s.log[:pos], kind)
}

// member reports whether the node is a member after the log is applied up to pos.
func (m *Model) member(s *State, n, pos uint8) bool {
	switch n {
	case m.bounds.joiner():
		return holds(s, put, pos)
	case m.bounds.leaver():
		return !holds(s, remove, pos)
	default:
		return true
	}
}

// former reports whether the node that leaves is a former member after the log is applied up to pos.
func former(s *State, pos uint8) bool {
	return holds(s, remove, pos) && !holds(s, forget, pos)
}
