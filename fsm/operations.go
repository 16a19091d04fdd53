package fsm

import (
	"reflect"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
)

// operations has a row for each operation: its field number in the message Command, the format that a cluster needs
// for it, and its traits. An operation without a row cannot be encoded.
var operations = []operation{
	row[Found](2, 1, isAudited|founds),
	row[Issue](3, 1, isAudited|needsTime|bringsKeys|issues),
	row[Rotate](4, 1, isAudited|needsTime|bringsKeys),
	row[Revoke](5, 1, isAudited|binds),
	row[RevokeEverybody](6, 1, isAudited|binds),
	row[Expire](7, 1, isAudited|needsTime|bringsKeys),
	row[UpdateSettings](8, 1, isAudited),
	row[PutMember](9, 1, isAudited),
	row[RemoveMember](10, 1, isAudited),
	row[Tick](11, 1, binds),
	row[ForgetMembers](12, 1, 0),
	row[SetTime](13, 1, isAudited),
	row[EndAhead](14, 1, isAudited),
	row[Upgrade](15, 1, isAudited),
	row[FoundInFormat](16, 1, isAudited|founds),
	row[Login](17, 2, isAudited|needsTime|bringsKeys|issues|mayBind),
	row[Refresh](18, 2, isAudited|needsTime|bringsKeys|issues|mayBind),
	row[RevokeOthers](19, 2, isAudited|binds),
	row[SetClaims](20, 2, isAudited|binds),
	row[EndOverdue](21, 2, isAudited|needsTime),
	row[NextOrder](22, 3, 0),
	row[OrderedSettings](23, 3, isAudited),
	row[RegisterDevice](24, 3, isAudited|needsTime),
	row[RefreshBound](25, 3, isAudited|needsTime|bringsKeys|issues),
	row[UseMasterKey](30, 1, isAudited),
	row[Rewrap](31, 1, isAudited),
	row[RetireMasterKey](32, 1, isAudited),
	row[PutAPIToken](40, 1, isAudited),
	row[RevokeAPIToken](41, 1, isAudited|binds),
}

// traits is a set of properties of an operation.
type traits uint8

const (
	// isAudited: it makes an audit record unless it is refused.
	isAudited traits = 1 << iota
	// needsTime: it is refused in an entry without a time.
	needsTime
	// binds: its caller waits until all nodes have applied it.
	binds
	// bringsKeys: it can carry new keys, and implements keyBringer.
	bringsKeys
	// founds: it is accepted only before the cluster is founded. All others are accepted only afterwards.
	founds
	// issues: it issues a token, so it is refused while the log's time is being set back.
	issues
	// mayBind: its result says whether the caller waits as for binds.
	mayBind
)

// operation is a row of operations.
type operation struct {
	opCodec
	typ    reflect.Type
	field  protowire.Number
	format int
	traits traits
}

func row[T Op, P pointer[T]](field protowire.Number, format int, t traits) operation {
	return operation{codecOf[T, P]{}, reflect.TypeFor[T](), field, format, t}
}

// rowOf returns the row of op; the zero row if it has none.
func rowOf(op Op) operation {
	typ := reflect.TypeOf(op)
	for i := range operations {
		if operations[i].typ == typ {
			return operations[i]
		}
	}
	return operation{}
}

func hasTrait(op Op, t traits) bool { return rowOf(op).traits&t != 0 }

// NeedsTime reports whether op is refused in an entry without a time.
func NeedsTime(op Op) bool { return hasTrait(op, needsTime) }

// Audited reports whether op makes an audit record if it is not refused.
func Audited(op Op) bool { return hasTrait(op, isAudited) }

// Binds reports whether the caller of op waits until all nodes have applied it, as for a revocation.
func Binds(op Op) bool { return hasTrait(op, binds) }

// RequiredFormat returns the format that a cluster must have before op is proposed.
func RequiredFormat(op Op) int {
	format := max(Format, rowOf(op).format)
	if op, ok := op.(extended); ok {
		return max(format, op.neededFormat())
	}
	return format
}

// keyBringer is an operation that can carry new keys.
type keyBringer interface {
	// candidates returns a new slice, which can contain nil.
	candidates() []*Candidate
}

func (op Issue) candidates() []*Candidate   { return []*Candidate{op.Candidate} }
func (op Refresh) candidates() []*Candidate { return []*Candidate{op.Candidate} }
func (op Login) candidates() []*Candidate   { return []*Candidate{&op.Candidate, &op.Secret} }
func (op Rotate) candidates() []*Candidate  { return []*Candidate{&op.Candidate} }

func (op RefreshBound) candidates() []*Candidate { return []*Candidate{op.Candidate} }

func (op Expire) candidates() (all []*Candidate) {
	for i := range op.Items {
		all = append(all, op.Items[i].Candidate)
	}
	return all
}

// candidates returns the new keys that op brings.
func candidates(op Op) []*Candidate {
	if !hasTrait(op, bringsKeys) {
		return nil
	}
	all := op.(keyBringer).candidates() //nolint:forcetypeassert // the trait says so
	return slices.DeleteFunc(all, func(c *Candidate) bool { return c == nil })
}

// opCodec encodes and decodes one type of operation.
type opCodec interface {
	// code writes or reads op as field n, and reports whether it has that type.
	code(c *codec, n protowire.Number, op *Op) bool
}

type codecOf[T Op, P pointer[T]] struct{}

func (codecOf[T, P]) code(c *codec, n protowire.Number, op *Op) bool {
	if c.reading && !c.has(n) {
		return false
	}
	old, ok := (*op).(T)
	if !c.reading && !ok {
		return false
	}
	v := new(T)
	*v = old
	c.message(n, "op", P(v))
	if c.reading {
		*op = *v
	}
	return true
}
