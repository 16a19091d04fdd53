package audit

import (
	"bytes"
	"encoding/json"
	"errors"
)

// Header is the first line of a file.
type Header struct {
	// Format is set by AppendHeader.
	Format int `json:"keyquorumAudit"`
	// First is the number of the file's first record, and Previous the hash of the record before it.
	First    uint64 `json:"first"`
	Previous Hash   `json:"previousHash"`
	// MissingFrom is the first of the records that were missing before First when the file was created; 0 if none were.
	MissingFrom uint64 `json:"missingFrom,omitempty"`
}

// Before returns the head before the file's first record.
func (h Header) Before() Head { return Head{Sequence: h.First - 1, Hash: h.Previous} }

// AppendHeader appends the header's line to b, with a line feed.
func AppendHeader(b []byte, h Header) []byte {
	h.Format = Format
	text, _ := json.Marshal(h) // it cannot fail
	return append(append(b, text...), '\n')
}

var errHeader = errors.New("not the first line of an audit file of this format")

// ParseHeader reads a line that AppendHeader has written, with its line feed. It accepts no other spelling.
func ParseHeader(text []byte) (Header, error) {
	var h Header
	if json.Unmarshal(text, &h) != nil || h.First == 0 || !bytes.Equal(AppendHeader(nil, h), text) {
		return Header{}, errHeader
	}
	return h, nil
}

// Gap is a range of missing records.
type Gap struct {
	// From and To are the first and the last missing record.
	From, To uint64
	// Last is the hash of the record To. Records that fill the gap are checked against it.
	Last Hash
}

// Len returns the number of missing records.
func (g Gap) Len() uint64 { return g.To - g.From + 1 }
