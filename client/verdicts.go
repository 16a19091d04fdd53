package client

import (
	"sync"
	"sync/atomic"
	"time"
)

// verdicts has the latest used verdicts on valid tokens. It is safe for concurrent use.
type verdicts struct {
	// half is the greatest size of recent, and of older.
	half int
	// recent has those that were used lately, by token. Once it is full, it becomes older, and what was in older is dropped.
	recent, older atomic.Pointer[sync.Map]

	mu   sync.Mutex // for changes
	size int        // of recent, in tokens of usual length
}

// verdict says that a token is valid until a time, unless its key ends before.
type verdict struct {
	verified Verified
	until    time.Time
	caller   *callerID // the one that it was asked for with
}

func newVerdicts(most int) *verdicts {
	v := &verdicts{half: most / 2}
	v.clear()
	return v
}

// get returns the verdict on a token; nil if there is none. Nobody may change it.
func (v *verdicts) get(token string) *verdict {
	if found, ok := v.recent.Load().Load(token); ok {
		return found.(*verdict) //nolint:forcetypeassert // there are no others
	}
	if _, ok := v.older.Load().Load(token); !ok {
		return nil
	}
	v.mu.Lock()
	defer v.mu.Unlock()
	found, ok := v.older.Load().LoadAndDelete(token)
	if !ok {
		return nil
	}
	v.add(token, found)
	return found.(*verdict) //nolint:forcetypeassert // as above
}

func (v *verdicts) put(token string, made *verdict) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.add(token, made)
}

// add adds a recent verdict. The lock is held.
func (v *verdicts) add(token string, made any) {
	if v.size >= v.half {
		v.older.Store(v.recent.Swap(&sync.Map{}))
		v.size = 0
	}
	v.recent.Load().Store(token, made)
	v.size += 1 + len(token)/512 // a long token takes the place of several
}

// drop drops the verdicts on tokens of the keys, and returns how many there were.
func (v *verdicts) drop(keys map[string]struct{}) (dropped uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, all := range []*sync.Map{v.recent.Load(), v.older.Load()} {
		all.Range(func(token, of any) bool {
			if _, ended := keys[of.(*verdict).verified.keyID]; ended { //nolint:forcetypeassert // as above
				all.Delete(token)
				dropped++
			}
			return true
		})
	}
	return dropped
}

// dropOthers drops the verdicts that were asked for with other ids than caller, unless there are more than most. It returns false then.
func (v *verdicts) dropOthers(caller *callerID, most int) bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	var others []any
	all := []*sync.Map{v.recent.Load(), v.older.Load()}
	for _, m := range all {
		m.Range(func(token, of any) bool {
			if of.(*verdict).caller != caller { //nolint:forcetypeassert // as above
				others = append(others, token)
			}
			return len(others) <= most
		})
	}
	if len(others) > most {
		return false
	}
	for _, token := range others {
		for _, m := range all {
			m.Delete(token)
		}
	}
	return true
}

func (v *verdicts) clear() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.recent.Store(&sync.Map{})
	v.older.Store(&sync.Map{})
	v.size = 0
}
