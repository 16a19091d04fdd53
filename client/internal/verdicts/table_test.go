package verdicts

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"reflect"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

var (
	now   = time.Unix(1_800_000_000, 0).UTC()
	later = now.Add(time.Hour)
)

func verdictOf(user string) *Verdict { return &Verdict{User: user, IssuedAt: now, ExpiresAt: later} }

func (t *Table) has(token string) bool { return t.Get(token, Audience{}, now, new(Verdict)) }

// stored is a verdict in the model, which is a map by token.
type stored struct {
	Verdict
	key    string
	until  time.Time
	caller Caller
}

type model map[string]stored

func (m model) drop(is func(stored) bool) int {
	before := len(m)
	maps.DeleteFunc(m, func(_ string, s stored) bool { return is(s) })
	return before - len(m)
}

func (m model) weight() (sum int) {
	for _, s := range m {
		sum += 1 + len(s.User+s.Session)/longNames
	}
	return sum
}

// The table is a map, except that it evicts what it likes when it is full.
func TestATableAgreesWithAMap(t *testing.T) {
	t.Parallel()
	for seed := range uint64(24) {
		r, capacity := rand.New(rand.NewPCG(seed, 0)), []int{5, 40, 1000, 3 * perShard}[seed%4]
		table, want, caller, keys := New(capacity), model{}, Caller{}, 1+r.IntN(100)
		if table.wholeCapacity = r.IntN(20); seed%3 == 0 {
			table.digester = digester{}
		}
		for step := range 3000 {
			token, key := fmt.Sprint("token ", r.IntN(200)), fmt.Sprint("key ", r.IntN(keys))
			agree := true
			switch n := r.IntN(1000); {
			case n < 500:
				s := stored{*verdictOf(fmt.Sprint(step)), key, now.Add(time.Duration(1+r.IntN(3)) * time.Second / 2), caller}
				s.Session, s.Bound = strings.Repeat("s", r.IntN(3)*100), r.IntN(2) == 0
				if r.IntN(2) == 0 {
					s.LoggedInAt = now.Add(-time.Duration(step) * time.Hour)
				}
				table.Put(token, Audience{}, &s.Verdict, key, s.until, caller)
				if want[token] = s; want.weight() > capacity {
					maps.DeleteFunc(want, func(token string, _ stored) bool { return !table.has(token) })
				}
				agree = table.has(token) && want.weight() <= capacity
			case n < 900:
				at, s := now.Add(time.Duration(r.IntN(3))*time.Second/2), want[token]
				got := Verdict{LoggedInAt: later, Bound: true}
				found := table.Get(token, Audience{}, at, &got)
				agree = found == at.Before(s.until) && (!found || got == s.Verdict)
			case n < 970:
				agree = int(table.Drop(key)) == want.drop(func(s stored) bool { return s.key == key })
			case n < 980:
				caller[0]++
			case n < 999:
				rest, limit := maps.Clone(want), r.IntN(100)
				few := rest.drop(func(s stored) bool { return s.caller != caller }) <= limit
				if agree = table.DropOthers(caller, limit) == few; few {
					want = rest
				}
			default:
				table.Clear()
				clear(want)
			}
			if !agree || table.count != len(want) || table.weight != want.weight() || table.whole > len(want) {
				t.Fatalf("seed %d, step %d: %d verdicts, and %d in the model", seed, step, table.count, len(want))
			}
		}
	}
}

// The hash that says where to look is no proof: here all tokens have the same.
func TestEveryByteOfATokenCounts(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		digester
		whole int
	}{{newDigester(), 1}, {newDigester(), 0}, {digester{}, 0}} {
		table, token := New(8), strings.Repeat("a", 500)
		table.digester, table.wholeCapacity = c.digester, c.whole
		table.Put(token, Audience{}, verdictOf("ada"), "key", later, Caller{})
		hash := table.hash(token)
		has := func(token string) bool { return table.tokens(hash).find(hash, token, Audience{}, c.sum(token)) != nil }
		if !has(token) || has(token+"\x00") || table.whole != c.whole {
			t.Errorf("%d whole tokens; the token is missing, or a longer one is found", table.whole)
		}
		for i := range token {
			if has(token[:i]) || has(token[:i]+"b"+token[i+1:]) {
				t.Fatalf("byte %d does not count", i)
			}
		}
	}
	if a, b := newDigester(), newDigester(); a.sum("token") == b.sum("token") {
		t.Error("two tables have the same key")
	}
}

func TestAVerdictIsForOneAudience(t *testing.T) {
	t.Parallel()
	names := []string{"", "shop", "shop\x00", "bank"}
	for _, whole := range []int{0, 1, maxWhole} {
		table := New(8)
		table.wholeCapacity = whole
		for stored, name := range names {
			table.Put("token", AudienceOf(name), verdictOf(name), "key", later, Caller{})
			for i, name := range names {
				var got Verdict
				if found := table.Get("token", AudienceOf(name), now, &got); found != (i <= stored) || found && got.User != name {
					t.Errorf("%d whole, verified for %q: for %q it finds %t, %q", whole, names[:stored+1], name, found, got.User)
				}
			}
		}
		if dropped := table.Drop("key"); int(dropped) != len(names) {
			t.Errorf("the end of the key drops %d verdicts", dropped)
		}
	}
}

func TestADigestIsComparedInFull(t *testing.T) {
	t.Parallel()
	for i := range 16 {
		var other [16]byte
		if other[i] = 0x80; digestOf(other[:]).equal(digest{}) {
			t.Errorf("byte %d does not count", i)
		}
	}
}

func TestTimesThatDoNotFitAreNotStored(t *testing.T) {
	t.Parallel()
	table := New(8)
	for _, at := range []time.Time{{}, later.Add(1), later.AddDate(200, 0, 0)} {
		table.Put("token", Audience{}, &Verdict{IssuedAt: at, ExpiresAt: later}, "key", later, Caller{})
		if table.Put("token", Audience{}, &Verdict{IssuedAt: now, ExpiresAt: at}, "key", later, Caller{}); table.has("token") {
			t.Errorf("%v is stored", at)
		}
	}
	for _, at := range []time.Time{time.Unix(0, 0), now.Add(1), now.AddDate(200, 0, 0)} {
		v := &Verdict{IssuedAt: now, ExpiresAt: later, LoggedInAt: at}
		if table.Put("token", Audience{}, v, "key", later, Caller{}); table.has("token") {
			t.Errorf("a login at %v is stored", at)
		}
	}
}

// The documented size of the cache depends on it.
func TestAnEntryFitsItsSizeClass(t *testing.T) {
	t.Parallel()
	if size := reflect.TypeFor[entry]().Size(); size > 80 {
		t.Errorf("an entry has %d bytes", size)
	}
}

func TestAnErasNumberComesAgainWithoutItsVerdicts(t *testing.T) {
	t.Parallel()
	table := New(8)
	table.Put("token", Audience{}, verdictOf("ada"), "key", later, Caller{1})
	for i := range math.MaxUint16 {
		table.DropOthers(Caller{2, byte(i)}, 0)
	}
	table.Put("new", Audience{}, verdictOf("bob"), "key", later, Caller{3})
	if !table.DropOthers(Caller{3}, 1) || table.has("token") || !table.has("new") {
		t.Error("the old verdict passes for a new one")
	}
}

// While the table grows, evicts and drops, readers get no verdict of another token, and none that was dropped.
func TestReadersSeeNoDroppedVerdict(t *testing.T) {
	t.Parallel()
	const rounds, perRound = 300, 40
	table, name := New(perShard), func(round int64, i int) string { return fmt.Sprint(round, " ", i) }
	table.wholeCapacity = perShard / 2
	var dropped atomic.Int64 // the even tokens of this round and all before
	var hits atomic.Uint64
	var readers sync.WaitGroup
	for range 3 {
		readers.Go(func() {
			for through := int64(0); through < rounds; {
				through = dropped.Load()
				round, i := through+1-rand.Int64N(3), rand.IntN(perRound)
				if got := new(Verdict); table.Get(name(round, i), Audience{}, now, got) {
					if hits.Add(1); got.User != name(round, i) || i%2 == 0 && round <= through {
						t.Errorf("after round %d, token %s is of %s", through, name(round, i), got.User)
					}
				}
			}
		})
	}
	for round := int64(1); round <= rounds; round++ {
		for i := range perRound {
			table.Put(name(round, i), Audience{}, verdictOf(name(round, i)), name(round, i%2), later, Caller{})
		}
		table.Drop(name(round, 0))
		dropped.Store(round)
	}
	if readers.Wait(); table.Hits() != hits.Load() {
		t.Errorf("%d of %d hits were counted", table.Hits(), hits.Load())
	}
}
