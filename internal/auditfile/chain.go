package auditfile

import (
	"errors"
	"fmt"
	"math"
	"sort"

	"github.com/keyquorum/keyquorum/internal/audit"
	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Chain has the records of audit files up to the first gap or wrong hash.
type Chain struct {
	// Before is the head before the first record.
	Before audit.Head
	// Hashes has the hashes of the records, in order.
	Hashes []audit.Hash
	// Fault is the error of the next record; nil if the files end before it.
	Fault error
}

// Last returns the number of the last record.
func (c *Chain) Last() uint64 { return c.Before.Sequence + uint64(len(c.Hashes)) }

// Head returns the number and the hash of a record from Before to Last.
func (c *Chain) Head(sequence uint64) audit.Head {
	if sequence == c.Before.Sequence {
		return c.Before
	}
	return audit.Head{Sequence: sequence, Hash: c.Hashes[sequence-c.Before.Sequence-1]}
}

// FirstWrong returns the first record that another chain lacks, or 0. The callback reports whether that chain has a
// record. A chain that has one record also has all earlier ones, so this is a binary search.
func (c *Chain) FirstWrong(has func(audit.Head) bool) uint64 {
	if len(c.Hashes) == 0 || has(c.Head(c.Last())) {
		return 0
	}
	first := c.Before.Sequence + 1
	return first + uint64(sort.Search(len(c.Hashes)-1, func(i int) bool { return !has(c.Head(first + uint64(i))) }))
}

// ReadChain reads files, which must be in the order of their records. It fails if a file cannot be read.
func ReadChain(paths []string) (*Chain, error) {
	c := &Chain{}
	for _, path := range paths {
		err := c.read(path)
		if faulty, ok := errors.AsType[*FaultyError](err); ok {
			c.Fault = faulty
			return c, nil
		}
		if err != nil && !errors.Is(err, errEmpty) { // a new file can be empty
			return nil, err
		}
	}
	return c, nil
}

func (c *Chain) read(path string) error {
	f, err := plainfile.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	g, lines := segment{path: path}, newLines(f, 0, math.MaxInt64)
	if err := g.header(lines); err != nil {
		return err
	}
	if len(c.Hashes) == 0 {
		c.Before = g.before
	}
	if last := c.Head(c.Last()); g.before != last {
		return g.faulty(fmt.Errorf("audit record %d is missing, or the file's first line was changed", last.Sequence+1))
	}
	return g.records(lines, func(h audit.Hash) { c.Hashes = append(c.Hashes, h) })
}
