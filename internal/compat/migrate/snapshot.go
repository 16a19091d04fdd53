package migrate

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"

	"google.golang.org/protobuf/encoding/protodelim"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/compat/migrate/logpb"
)

// snapshotStart is the magic and format 1. The frame of snapshots has not changed since 0.0.1: see docs/internals/formats.md.
const snapshotStart = "KQSNAP\r\n\x00\x00\x00\x01"

// readSnapshot returns the state in a snapshot of 0.0.1.
func readSnapshot(b []byte) (*state, error) {
	end := max(0, len(b)-sha256.Size)
	if sum := sha256.Sum256(b[:end]); !bytes.Equal(sum[:], b[end:]) {
		return nil, errors.New("its checksum is wrong")
	}
	rest, ok := bytes.CutPrefix(b[:end], []byte(snapshotStart))
	next := func(m proto.Message) {
		record, n := protowire.ConsumeBytes(rest)
		if ok = ok && len(record) > 0 && decode(record, m) == nil; ok {
			rest = rest[n:]
		}
	}
	s := newState()
	next(s.head)
	for ok && uint64(len(s.members)) < s.head.Members {
		m := new(logpb.Member)
		next(m)
		s.members[m.Id] = m
	}
	for ok && uint64(len(s.users)) < s.head.Users {
		u := new(logpb.User)
		next(u)
		s.users[u.Subject], ok = u, ok && u.Active != nil
	}
	if !ok || string(rest) != "\x00" || s.head.ClusterId != "" && s.head.Settings.GetMaxRetiring() == 0 {
		return nil, errForeign
	}
	s.audited.Sequence = s.head.AuditSequence
	copy(s.audited.Hash[:], s.head.AuditHash)
	s.before = s.audited
	return s, nil
}

// snapshot returns the state as a snapshot, with the given record for each user.
func (s *state) snapshot(record func(*logpb.User) proto.Message) (_ []byte, err error) {
	s.head.Members, s.head.Users = uint64(len(s.members)), uint64(len(s.users))
	s.head.AuditSequence, s.head.AuditHash = s.audited.Sequence, s.audited.Hash[:]
	b := bytes.NewBufferString(snapshotStart)
	write := func(m proto.Message) {
		if err == nil {
			_, err = protodelim.MarshalTo(b, m)
		}
	}
	write(s.head)
	for _, id := range slices.Sorted(maps.Keys(s.members)) {
		write(s.members[id])
	}
	for _, subject := range slices.Sorted(maps.Keys(s.users)) {
		write(record(s.users[subject]))
	}
	b.WriteByte(0)
	sum := sha256.Sum256(b.Bytes())
	return append(b.Bytes(), sum[:]...), err
}
