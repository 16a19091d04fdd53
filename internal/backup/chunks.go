package backup

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"slices"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/seal"
)

// A file is the magic, the format, and chunks, of which only the last is empty:
//
//	length | data | proof | CRC-32 of data and proof
//
// A proof covers the SHA-256 of everything before it, so chunks cannot be dropped, moved or mixed between files.
// The CRC tells damage from a wrong keyring. Format and lengths are followed by their complements, which tell damage
// from a newer format or a truncated file.
const (
	magic        = "KQBACK\r\n"
	format       = 1
	maxChunk     = 1 << 20
	numberSize   = 8
	proofSize    = 60
	proofPurpose = "backup"
)

func appendNumber(b []byte, n uint32) []byte {
	return binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, n), ^n)
}

type chunkWriter struct {
	w         io.Writer
	keyring   *seal.Keyring
	masterKey uint32
	sum       hash.Hash
	buf       []byte
}

func newChunkWriter(w io.Writer, k *seal.Keyring, masterKey uint32) (*chunkWriter, error) {
	c := &chunkWriter{w: w, keyring: k, masterKey: masterKey, sum: sha256.New()}
	_, err := io.MultiWriter(w, c.sum).Write(appendNumber([]byte(magic), format))
	return c, err
}

// Write writes b as chunks.
func (c *chunkWriter) Write(b []byte) (n int, err error) {
	for data := range slices.Chunk(b, maxChunk) {
		if err := c.chunk(data); err != nil {
			return n, err
		}
		n += len(data)
	}
	return n, nil
}

func (c *chunkWriter) chunk(data []byte) error {
	c.buf = append(appendNumber(c.buf[:0], uint32(len(data))), data...)
	c.sum.Write(c.buf)
	proof, err := c.keyring.ProveUnder(c.masterKey, proofPurpose, string(c.sum.Sum(nil)))
	if err != nil {
		return err
	}
	c.buf = append(c.buf, proof...)
	c.buf = binary.BigEndian.AppendUint32(c.buf, crc32.ChecksumIEEE(c.buf[numberSize:]))
	c.sum.Write(c.buf[numberSize+len(data):])
	_, err = c.w.Write(c.buf)
	return err
}

// verifier is the part of seal.Keyring that checks proofs.
type verifier interface {
	Has(id uint32) bool
	CheckProof(purpose, text string, proof []byte) error
}

// unauthenticated accepts every proof.
type unauthenticated struct{}

func (unauthenticated) Has(uint32) bool                         { return true }
func (unauthenticated) CheckProof(string, string, []byte) error { return nil }

type chunkReader struct {
	r        io.Reader
	verifier verifier
	sum      hash.Hash
	offset   int64
	buf      []byte
	unread   []byte // the verified rest of the current chunk
	err      error  // what ended the stream; io.EOF only after the last chunk
}

func newChunkReader(r io.Reader, v verifier) (*chunkReader, error) {
	c := &chunkReader{r: r, verifier: v, sum: sha256.New()}
	start, err := c.take(len(magic))
	if !bytes.HasPrefix([]byte(magic), start) {
		return nil, fmt.Errorf(`%w, or its first bytes were changed: name a file from "keyquorum backup create"`,
			ErrNotBackup)
	}
	if err != nil {
		return nil, err
	}
	c.sum.Write(start)
	switch n, err := c.number(); {
	case err != nil:
		return nil, err
	case n == 0:
		return nil, changed("it has no format")
	case n > format:
		return nil, fmt.Errorf("the backup has format %d and needs a newer keyquorum: %w", n, fsm.ErrNewerFormat)
	}
	return c, nil
}

// Read returns the data of verified chunks.
func (c *chunkReader) Read(b []byte) (int, error) {
	if len(c.unread) == 0 && c.err == nil {
		if c.unread, c.err = c.chunk(); len(c.unread) == 0 && c.err == nil {
			c.err = c.end()
		}
	}
	n := copy(b, c.unread)
	c.unread = c.unread[n:]
	return n, c.err
}

// end returns io.EOF if no bytes are left.
func (c *chunkReader) end() error {
	if _, err := io.ReadFull(c.r, make([]byte, 1)); err != nil {
		return err
	}
	return changed("it has bytes after its end")
}

// chunk verifies the next chunk and returns its data, which is valid until the next call.
func (c *chunkReader) chunk() ([]byte, error) {
	at := c.offset
	n, err := c.number()
	if err != nil {
		return nil, err
	}
	if n > maxChunk {
		return nil, changed(fmt.Sprintf("the chunk at byte %d is too long", at))
	}
	b, err := c.take(int(n) + proofSize + crc32.Size)
	if err != nil {
		return nil, err
	}
	data, proof := b[:n], b[n:n+proofSize]
	c.sum.Write(data)
	switch {
	case crc32.ChecksumIEEE(b[:n+proofSize]) != binary.BigEndian.Uint32(b[n+proofSize:]):
		return nil, changed(fmt.Sprintf("the chunk at byte %d has a wrong checksum", at))
	case !c.verifier.Has(fsm.SealedBy(proof)):
		return nil, missingKey(fsm.SealedBy(proof))
	case c.verifier.CheckProof(proofPurpose, string(c.sum.Sum(nil)), proof) != nil:
		return nil, changed(fmt.Sprintf("the keyring does not authenticate the chunk at byte %d", at))
	}
	c.sum.Write(b[n:])
	return data, nil
}

func (c *chunkReader) number() (uint32, error) {
	b, err := c.take(numberSize)
	if err != nil {
		return 0, err
	}
	c.sum.Write(b)
	n := binary.BigEndian.Uint32(b)
	if ^n != binary.BigEndian.Uint32(b[4:]) {
		return 0, changed(fmt.Sprintf("the header at byte %d is invalid", c.offset-numberSize))
	}
	return n, nil
}

// take returns the next n bytes, or fewer and an error.
func (c *chunkReader) take(n int) ([]byte, error) {
	c.buf = slices.Grow(c.buf[:0], n)[:n]
	n, err := io.ReadFull(c.r, c.buf)
	c.offset += int64(n)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		err = fmt.Errorf("%w after %d bytes: copy or create it again", ErrTruncated, c.offset)
	}
	return c.buf[:n], err
}
