package raftstore

import (
	"sync"

	"github.com/hashicorp/raft"
)

// The keys under which Raft keeps its vote (hashicorp/raft 1.8.0, raft.go).
const (
	voteTerm      = "LastVoteTerm"
	voteCandidate = "LastVoteCand"
)

// Stable is a stable store that writes a vote's candidate before its term. A node that is killed between the two has not voted in
// that term yet, and has told nobody otherwise.
type Stable struct {
	raft.StableStore

	empty bool // there was no log entry and no snapshot at Open

	mu   sync.Mutex
	term *uint64 // of a vote whose candidate is to come
}

// GetUint64 implements raft.StableStore. Raft bootstraps by saving term 1 and then the first entry, and after a crash
// between the two it would refuse to bootstrap again. That term is safe to forget: the first election is in term 2.
func (s *Stable) GetUint64(key []byte) (uint64, error) {
	value, err := s.StableStore.GetUint64(key)
	if s.empty && value == 1 && string(key) == "CurrentTerm" {
		return 0, err
	}
	return value, err
}

// SetUint64 implements raft.StableStore. The term of a vote waits for the candidate.
func (s *Stable) SetUint64(key []byte, value uint64) error {
	if string(key) != voteTerm {
		return s.StableStore.SetUint64(key, value)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term = &value
	return nil
}

// Set implements raft.StableStore.
func (s *Stable) Set(key, value []byte) error {
	if string(key) != voteCandidate {
		return s.StableStore.Set(key, value)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	term := s.term
	s.term = nil
	if err := s.StableStore.Set(key, value); err != nil || term == nil {
		return err
	}
	return s.StableStore.SetUint64([]byte(voteTerm), *term)
}
