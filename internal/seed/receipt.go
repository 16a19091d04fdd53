package seed

import (
	"encoding/json"
	"fmt"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/audit"
)

const receiptKey = "Recovery"

// receipt is what a founder must remember about a recovery besides the state. It is saved before the snapshot, so a
// failed attempt can leave one behind: it counts only if it matches the state.
type receipt struct {
	Cluster      string     `json:"cluster"`
	Request      string     `json:"request,omitempty"`
	PreviousHash audit.Hash `json:"previousHash"`
	// Records are lines of an audit file. They are in no log entry.
	Records []string `json:"records"`
}

// SaveReceipt saves a successor's audit records, and a text that identifies the request for it.
func SaveReceipt(stable raft.StableStore, s *fsm.Successor, request string) error {
	r := receipt{Cluster: s.State.ClusterID(), Request: request, PreviousHash: s.Before.Hash}
	for i := range s.Records {
		line, err := audit.AppendLine(nil, &s.Records[i])
		if err != nil {
			return err
		}
		r.Records = append(r.Records, string(line))
	}
	text, err := json.Marshal(r)
	if err == nil {
		err = stable.Set([]byte(receiptKey), text)
	}
	if err != nil {
		return fmt.Errorf("save the audit records of the recovery: %w", err)
	}
	return nil
}

// loadReceipt returns a zero receipt if there is none. Stable stores have no common error for a missing key.
func loadReceipt(stable raft.StableStore) (r receipt) {
	if text, err := stable.Get([]byte(receiptKey)); err != nil || json.Unmarshal(text, &r) != nil {
		return receipt{}
	}
	return r
}

// FoundedBy reports whether this node founded the cluster for that request.
func FoundedBy(stable raft.StableStore, cluster, request string) bool {
	r := loadReceipt(stable)
	return r.Cluster == cluster && r.Request == request
}

// Audit appends the audit records of a recovery whenever its snapshot is restored, just as replaying the log appends
// those of its entries.
type Audit struct {
	fsm.Audit
	Stable raft.StableStore
}

// Restored implements fsm.Audit.
func (a Audit) Restored(head audit.Head) {
	r := loadReceipt(a.Stable)
	var records []audit.Entry
	for _, line := range r.Records {
		if e, err := audit.ParseLine([]byte(line)); err == nil { // Follow notices a missing one
			records = append(records, e)
		}
	}
	before := audit.Head{Sequence: head.Sequence - uint64(len(records)), Hash: r.PreviousHash}
	if last, _ := before.Follow(records); len(records) > 0 && last == head {
		a.Audit.Restored(before)
		a.Append(before, records)
		return
	}
	a.Audit.Restored(head)
}
