package auditfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// usualLine is a little more than the length of most lines.
const usualLine = 384

// buffers has room for the lines of one Append, which can take megabytes.
var buffers = sync.Pool{New: func() any { return new([]byte) }}

// Append stores entries that follow the head before them without a gap. It skips those that are stored already. If others are
// missing before them, it starts a new file. If it fails, none of them is stored, and the caller can try again.
func (s *Store) Append(before audit.Head, entries []audit.Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.checkNewest(); err != nil {
		return err
	}
	if err := s.setAsideIfWrong(before, entries); err != nil {
		return err
	}
	head := s.lastInFiles()
	for len(entries) > 0 && entries[0].Sequence <= head.Sequence {
		before, entries = entries[0].Head(), entries[1:]
	}
	if len(entries) == 0 {
		return nil
	}
	if len(s.segments) == 0 || before != head || s.complete(&s.segments[len(s.segments)-1], entries[0].Time) {
		return s.start(before, entries)
	}
	g := &s.segments[len(s.segments)-1]
	buffer := buffers.Get().(*[]byte) //nolint:forcetypeassert // it has no other values
	defer buffers.Put(buffer)
	*buffer = slices.Grow((*buffer)[:0], len(entries)*usualLine)
	text, err := lines(*buffer, entries)
	if err == nil {
		err = s.write(g.path, g.size, text)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", g.path, err)
	}
	g.grow(text, entries)
	s.prune()
	return nil
}

// setAsideIfWrong renames the newest file if its last record differs from the cluster's.
func (s *Store) setAsideIfWrong(before audit.Head, entries []audit.Entry) error {
	for len(s.segments) > 0 {
		head := s.lastInFiles()
		if head == before || head.Sequence < before.Sequence || !contradicts(head, before, entries) {
			return nil
		}
		last := s.segments[len(s.segments)-1]
		if err := s.setAside(last.path, errDiffers); err != nil {
			return err
		}
		s.segments = s.segments[:len(s.segments)-1]
	}
	return nil
}

var errDiffers = errors.New("its last record is not the one that the cluster has")

// contradicts reports whether the record of head has another hash in before or entries.
func contradicts(head, before audit.Head, entries []audit.Entry) bool {
	if head.Sequence == before.Sequence {
		return head.Hash != before.Hash
	}
	for i := range entries {
		if entries[i].Sequence == head.Sequence {
			return entries[i].Hash != head.Hash
		}
	}
	return false
}

// write writes text to a file from the offset at on, durably, and removes everything after it. If it fails, it tries to remove
// the text again; what is left is removed by the next write.
func (s *Store) write(path string, at int64, text []byte) error {
	f, err := s.o.Open(path)
	if err != nil {
		return err
	}
	err = f.Truncate(at)
	if err == nil {
		_, err = f.WriteAt(text, at)
	}
	if err == nil {
		err = f.Sync()
	}
	if err != nil {
		_ = f.Truncate(at)
	}
	return errors.Join(err, f.Close())
}

func lines(b []byte, entries []audit.Entry) ([]byte, error) {
	var err error
	for i := range entries {
		if b, err = audit.AppendLine(b, &entries[i]); err != nil {
			return nil, fmt.Errorf("audit record %d: %w", entries[i].Sequence, err)
		}
	}
	return b, nil
}

// start creates a file after all others. Its header says which records are missing before it.
func (s *Store) start(before audit.Head, entries []audit.Entry) error {
	h := audit.Header{First: before.Sequence + 1, Previous: before.Hash}
	if head := s.lastInFiles(); head.Sequence < before.Sequence {
		h.MissingFrom = head.Sequence + 1
	}
	g, err := s.make(h, entries)
	if err != nil {
		return err
	}
	if h.MissingFrom != 0 {
		s.o.Logger.Warn("audit records are missing here: fetching them from other nodes",
			"from", h.MissingFrom, "to", before.Sequence)
	}
	s.segments = append(s.segments, g)
	s.prune()
	return nil
}

// make creates a file with entries. It replaces what a failed attempt has left.
func (s *Store) make(h audit.Header, entries []audit.Entry) (segment, error) {
	g := segment{path: filepath.Join(s.dir, fmt.Sprintf("%020d%s", h.First, Suffix)), before: h.Before()}
	text, err := lines(audit.AppendHeader(nil, h), entries)
	if err != nil {
		return g, err
	}
	if err := s.writeNew(g.path, text); err != nil {
		return g, fmt.Errorf("create an audit file: %w", err)
	}
	g.grow(text, entries)
	return g, nil
}

// writeNew creates a file with text. After a crash it can be empty or incomplete, as after a crash in write.
func (s *Store) writeNew(path string, text []byte) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := plainfile.WriteNew(path, nil, 0o600); err != nil {
		return err
	}
	if err := errors.Join(s.share(path, 0o640), s.write(path, 0, text)); err != nil {
		return errors.Join(err, os.Remove(path))
	}
	return nil
}

// grow notes that entries were written to the file as text.
func (g *segment) grow(text []byte, entries []audit.Entry) {
	last := &entries[len(entries)-1]
	g.size, g.last, g.time = g.size+int64(len(text)), last.Head(), last.Time
}

// Fill stores missing entries, which follow the head before them without a gap. It fails if some of them are stored already.
func (s *Store) Fill(before audit.Head, entries []audit.Entry) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := entries[len(entries)-1].Head()
	at := 0
	for at < len(s.segments) && s.segments[at].before.Sequence < last.Sequence {
		at++
	}
	if err := s.fits(at, before, last); err != nil {
		return err
	}
	g, err := s.make(audit.Header{First: before.Sequence + 1, Previous: before.Hash}, entries)
	if err != nil {
		return err
	}
	s.segments = slices.Insert(s.segments, at, g)
	s.prune()
	return nil
}

var errOverlap = errors.New("the audit records are stored already, or do not fit between the stored ones")

// fits returns an error if a file with the given heads cannot be inserted before the segment with the index at.
func (s *Store) fits(at int, before, last audit.Head) error {
	if at > 0 && s.segments[at-1].last.Sequence > before.Sequence {
		return errOverlap
	}
	if at < len(s.segments) && s.segments[at].before.Sequence == last.Sequence && s.segments[at].before.Hash != last.Hash {
		return errOverlap
	}
	if at > 0 && s.segments[at-1].last.Sequence == before.Sequence && s.segments[at-1].last.Hash != before.Hash {
		// The new records are right. "audit verify" finds the first wrong one.
		s.o.Logger.Error("an audit file differs from the cluster's audit chain", "file", s.segments[at-1].path, "record", before.Sequence)
	}
	return nil
}
