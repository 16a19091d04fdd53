package datadir

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/hashicorp/raft"
)

// This file has what the store does with its journal.

// journalFormat is the first format of the directory that has a journal.
const journalFormat = 3

// pending has the wrapped entries that are only in the journal, in the order of their writes. Its elements never change.
type pending []*raft.Log

// find returns the envelope of an entry; nil if it is not pending.
func (p pending) find(index uint64) []byte {
	for _, l := range slices.Backward(p) {
		if l.Index == index {
			return l.Data
		}
	}
	return nil
}

// recordOf returns a journal's record for wrapped entries: for each, the length of its envelope in 4 bytes, and the envelope.
func recordOf(batch []*raft.Log) []byte {
	record := make([]byte, 0, recordSize(batch))
	for _, l := range batch {
		record = append(binary.BigEndian.AppendUint32(record, uint32(len(l.Data))), l.Data...)
	}
	return record
}

func recordSize(batch []*raft.Log) (size int) {
	for _, l := range batch {
		size += 4 + len(l.Data)
	}
	return size
}

// store stores wrapped entries: in the journal if they fit, and otherwise in bbolt. log has the entries that the log then
// contains.
func (c *checked) store(batch []*raft.Log, log spans) error {
	if !c.journal.fits(recordSize(batch)) {
		return c.append(batch, log)
	}
	err := c.write(opAppend, func() error { return c.journal.append(recordOf(batch)) })
	if err == nil {
		c.pending.Store(new(append(*c.pending.Load(), batch...)))
		c.log.Store(&log)
	}
	return err
}

// replay reads the journal, and adds its entries to the log. It leaves them there, so it needs no free space.
func (c *checked) replay(at checkpoint) error {
	path, flag := c.path+journalSuffix, os.O_RDWR
	if at.id == 0 {
		return checkUnused(path)
	} else if c.readOnly {
		flag = os.O_RDONLY
	}
	file, err := openOwn(path, flag)
	if errors.Is(err, fs.ErrNotExist) {
		return damaged(path, "the log", errors.New("this file is missing, and with it the newest entries"))
	} else if err != nil {
		return err
	}
	c.journal = &journal{checkpoint: at, file: file}
	if !c.readOnly {
		// After a kill, the kernel may have a record that is not on the disk yet. After a failed sync, it may have one
		// that it will never write. The member must rely on neither.
		if err := syncData(file); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		dropCache(file)
	}
	records, err := c.journal.read()
	dropCache(file) // as in createJournal
	var all pending
	for log := *c.log.Load(); err == nil && len(records) > 0; {
		var wrapped *raft.Log
		if wrapped, records, err = cutEntry(records); err == nil {
			all, log = append(all, wrapped), log.add(wrapped.Index)
			c.log.Store(new(log))
		}
	}
	if err != nil {
		return damaged(path, "the file", err)
	}
	c.pending.Store(&all)
	return nil
}

// checkUnused checks a journal that bbolt's tail does not name. A crash can leave one, but never with a record.
func checkUnused(path string) error {
	file, err := openOwn(path, os.O_RDONLY)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	defer file.Close()
	var generation uint64
	if err = binary.Read(file, binary.BigEndian, &generation); err == nil && generation != 0 {
		err = errors.New("it has been used, but not by this store, which must be an older copy")
	}
	if err != nil {
		return damaged(path, "the log", err)
	}
	return nil
}

// cutEntry checks the first entry of records, and returns it wrapped.
func cutEntry(records []byte) (wrapped *raft.Log, rest []byte, err error) {
	envelope, rest, err := cut(records, 4)
	if err != nil || len(envelope) < envelopeHead {
		return nil, nil, errShape
	}
	index := binary.BigEndian.Uint64(envelope[2:])
	return &raft.Log{Index: index, Data: bytes.Clone(envelope)}, rest, decodeEntry(envelope, index, new(raft.Log))
}

// startJournal gives the store a journal, unless it has one. The journal counts only once bbolt's tail names it.
func (c *checked) startJournal() error {
	c.writing.Lock()
	defer c.writing.Unlock()
	if c.journal != nil || c.failed != nil || c.closed.Load() {
		return errors.Join(c.failed, c.alive())
	}
	j, err := createJournal(c.path + journalSuffix)
	if err != nil {
		return err
	}
	c.journal = j
	return c.append(nil, *c.log.Load())
}
