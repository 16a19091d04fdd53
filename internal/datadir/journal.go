package datadir

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc64"
	"io"
	"math/rand/v2"
	"os"
	"slices"
)

// The journal makes an append durable with one sync, where bbolt needs two. It has a fixed size, and is written from
// its start, with one record for each append. When it is full, its entries move to bbolt in one transaction, which also
// raises the generation. That empties the journal without a write to it.
//
// A crash can leave any of the last record's sectors unwritten, but a disk writes each sector whole or not at all. So
// every sector has a checksum of its own, from the file's creation on:
//
//	generation 8 | the record's first page 4 | the record's length 4 | 488 bytes of the record | CRC-64 8
//
// A torn record then has valid sectors of an earlier generation, and a wrong checksum is always damage. A record fills
// whole pages, so no write touches a page with an acknowledged entry.
const (
	journalSuffix = ".journal"
	journalPages  = 512
	journalSize   = journalPages * pageSize

	sectorSize = 512
	sectorHead = 16
	sectorRoom = sectorSize - sectorHead - checksumSize
	pageRoom   = pageSize / sectorSize * sectorRoom
)

// checkpoint is what bbolt's tail says about the journal. It is zero if there is none.
type checkpoint struct {
	// id is random, and is part of each checksum, so that no other journal passes for this one.
	id uint64
	// generation is that of the records which bbolt lacks.
	generation uint64
}

// journal is the file, and how far it is written. It is not safe for concurrent use.
type journal struct {
	checkpoint
	file *os.File
	// used counts the pages that this generation has taken.
	used int
	buf  []byte
}

// createJournal creates an empty journal. It writes all of it, so that an append needs no new space and no metadata.
func createJournal(path string) (*journal, error) {
	j := &journal{checkpoint: checkpoint{id: rand.Uint64() | 1}} //nolint:gosec // it only tells files apart
	if err := replace(path, j.encode(nil, nil, journalPages)); err != nil {
		return nil, fmt.Errorf("create %s: %w", path, err)
	}
	file, err := openOwn(path, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	// Linux caches what was written or read in one piece as one large page, which each small write and sync would walk.
	dropCache(file)
	j.generation, j.file = 1, file
	return j, nil
}

func pagesFor(length int) int { return (length + pageRoom - 1) / pageRoom }

// encode appends the pages of a record that follows the used ones.
func (j *journal) encode(b, record []byte, pages int) []byte {
	length := len(record)
	b = slices.Grow(b, pages*pageSize)
	for i := range pages * pageSize / sectorSize {
		sector := b[len(b):][:sectorSize]
		binary.BigEndian.PutUint64(sector, j.generation)
		binary.BigEndian.PutUint32(sector[8:], uint32(j.used))
		binary.BigEndian.PutUint32(sector[12:], uint32(length))
		n := copy(sector[sectorHead:][:sectorRoom], record)
		clear(sector[sectorHead+n:])
		binary.BigEndian.PutUint64(sector[sectorSize-checksumSize:], j.sum(j.used*pageSize+i*sectorSize, sector))
		b, record = b[:len(b)+sectorSize], record[n:]
	}
	return b
}

// sum covers the sector's offset too, so that it is valid nowhere else.
func (j *journal) sum(offset int, sector []byte) uint64 {
	return crc64.Update(j.id+uint64(offset), crcTable, sector[:sectorSize-checksumSize])
}

// fits reports whether there is room for a record. A journal that is nil has none.
func (j *journal) fits(length int) bool { return j != nil && j.used+pagesFor(length) <= journalPages }

// append writes a record that fits, and syncs it.
func (j *journal) append(record []byte) error {
	j.buf = j.encode(j.buf[:0], record, pagesFor(len(record)))
	if _, err := j.file.WriteAt(j.buf, int64(j.used)*pageSize); err != nil {
		return err
	}
	j.used += len(j.buf) / pageSize
	return syncData(j.file)
}

// next returns the checkpoint for a transaction that has all of the journal's entries. An unused generation stays, so
// the file never lags by more than one.
func (j *journal) next() checkpoint {
	switch {
	case j == nil:
		return checkpoint{}
	case j.used == 0:
		return j.checkpoint
	}
	return checkpoint{j.id, j.generation + 1}
}

// sector is one whose checksum has been checked.
type sector struct {
	generation   uint64
	page, length int
	data         []byte
}

// readSectors checks the whole file, and that it belongs to the checkpoint.
func (j *journal) readSectors() ([]sector, error) {
	b, err := io.ReadAll(io.LimitReader(j.file, journalSize+1))
	if err != nil {
		return nil, err
	}
	if len(b) != journalSize {
		return nil, fmt.Errorf("it does not have %d bytes", journalSize)
	}
	var all []sector
	var newest uint64
	for s := range slices.Chunk(b, sectorSize) {
		if offset := len(all) * sectorSize; binary.BigEndian.Uint64(s[sectorSize-checksumSize:]) != j.sum(offset, s) {
			return nil, fmt.Errorf("at byte %d, %w, or it is another store's", offset, errChecksum)
		}
		generation, page, length := binary.BigEndian.Uint64(s), binary.BigEndian.Uint32(s[8:]), binary.BigEndian.Uint32(s[12:])
		all, newest = append(all, sector{generation, int(page), int(length), s[sectorHead:][:sectorRoom]}), max(newest, generation)
	}
	if newest > j.generation || newest+1 < j.generation {
		return nil, fmt.Errorf("it has generation %d, and the store %d: one of them is an older copy", newest, j.generation)
	}
	return all, nil
}

// read returns the complete records of this generation, as one. After a torn record it counts the journal as full, as
// another record in that place could be torn too, and mix with it.
func (j *journal) read() (records []byte, err error) {
	sectors, err := j.readSectors()
	if err != nil {
		return nil, err
	}
	current := func(s sector) bool { return s.generation == j.generation }
	for len(sectors) > 0 && current(sectors[0]) {
		first, n := sectors[0], pagesFor(sectors[0].length)*pageSize/sectorSize
		foreign := func(s sector) bool { return !current(s) || s.page != j.used || s.length != first.length }
		if n == 0 || n > len(sectors) || slices.ContainsFunc(sectors[:n], foreign) {
			break
		}
		end := len(records) + first.length
		for _, s := range sectors[:n] {
			records = append(records, s.data...)
		}
		records, sectors, j.used = records[:end], sectors[n:], j.used+pagesFor(first.length)
	}
	if slices.ContainsFunc(sectors, func(s sector) bool { return current(s) && s.page != j.used }) {
		return nil, errors.New("a record is incomplete, although a later one was written")
	}
	if slices.ContainsFunc(sectors, current) {
		j.used = journalPages
	}
	return records, nil
}
