package audit

import (
	"bytes"
	"encoding/hex"
	"encoding/json"
	"errors"
	"strconv"
	"time"

	"github.com/keyquorum/keyquorum/internal/strictjson"
)

// line is an entry as a line of JSON.
type line struct {
	Sequence uint64   `json:"sequence"`
	Time     string   `json:"time,omitempty"`
	Position uint64   `json:"position"`
	Kind     Kind     `json:"kind"`
	Subject  string   `json:"subject,omitempty"`
	Session  string   `json:"session,omitempty"`
	Keys     uint64   `json:"keys,omitempty"`
	KeyID    string   `json:"keyId,omitempty"`
	Previous string   `json:"previousKeyId,omitempty"`
	Reason   Reason   `json:"reason,omitempty"`
	Actor    string   `json:"actor,omitempty"`
	Source   string   `json:"source,omitempty"`
	Node     string   `json:"node,omitempty"`
	TokenID  string   `json:"tokenId,omitempty"`
	Expires  string   `json:"expiresAt,omitempty"`
	Changes  []Change `json:"changes,omitempty"`
	Hash     Hash     `json:"hash"`
}

const timeFormat = "2006-01-02T15:04:05.000Z"

// AppendLine appends an entry's line to b, with a line feed. It writes the same bytes as encoding/json, which would
// take a tenth of a busy node's processor time.
func AppendLine(b []byte, e *Entry) ([]byte, error) {
	b = strconv.AppendUint(append(b, `{"sequence":`...), e.Sequence, 10)
	if e.Time != 0 {
		b = appendMillis(append(b, `,"time":"`...), e.Time)
	}
	b = strconv.AppendUint(append(b, `,"position":`...), e.Position, 10)
	b = appendString(append(b, `,"kind":`...), string(e.Kind))
	b = appendMember(b, `,"subject":`, e.Subject)
	b = appendMember(b, `,"session":`, e.Session)
	if e.Keys != 0 {
		b = strconv.AppendUint(append(b, `,"keys":`...), e.Keys, 10)
	}
	b = appendMember(b, `,"keyId":`, e.KeyID)
	b = appendMember(b, `,"previousKeyId":`, e.PreviousKeyID)
	b = appendMember(b, `,"reason":`, string(e.Reason))
	b = appendMember(b, `,"actor":`, e.Actor)
	b = appendMember(b, `,"source":`, e.Source)
	b = appendMember(b, `,"node":`, e.Node)
	b = appendMember(b, `,"tokenId":`, e.TokenID)
	if e.Expires != 0 {
		b = append(time.Unix(e.Expires, 0).UTC().AppendFormat(append(b, `,"expiresAt":"`...), time.RFC3339), '"')
	}
	if len(e.Changes) > 0 {
		changes, err := json.Marshal(e.Changes)
		if err != nil {
			return nil, err
		}
		b = append(append(b, `,"changes":`...), changes...)
	}
	return append(hex.AppendEncode(append(b, `,"hash":"`...), e.Hash[:]), "\"}\n"...), nil
}

// appendMillis appends a time in timeFormat, and a quote. Package time has a fast path only for RFC 3339.
func appendMillis(b []byte, unixMilli int64) []byte {
	t := time.UnixMilli(unixMilli).UTC()
	b = t.AppendFormat(b, time.RFC3339)
	ms := t.Nanosecond() / 1e6
	return append(b[:len(b)-1], '.', byte('0'+ms/100), byte('0'+ms/10%10), byte('0'+ms%10), 'Z', '"')
}

// appendMember appends a name and a text, unless that is empty.
func appendMember(b []byte, name, text string) []byte {
	if text == "" {
		return b
	}
	return appendString(append(b, name...), text)
}

func appendString(b []byte, s string) []byte {
	if strictjson.IsPlain(s) {
		return append(append(append(b, '"'), s...), '"')
	}
	quoted, _ := json.Marshal(s) // it cannot fail
	return append(b, quoted...)
}

var errLine = errors.New("the line is not an audit record in its original spelling")

// ParseLine reads a line that AppendLine has written, with its line feed. It accepts no other spelling, and does not check the
// hash.
func ParseLine(text []byte) (Entry, error) {
	var l line
	if err := json.Unmarshal(text, &l); err != nil {
		return Entry{}, errLine
	}
	e := Entry{Hash: l.Hash, Record: Record{
		Sequence: l.Sequence, Position: l.Position, Kind: l.Kind, Subject: l.Subject, Session: l.Session, Keys: l.Keys,
		KeyID: l.KeyID, PreviousKeyID: l.Previous, Reason: l.Reason, Actor: l.Actor, Source: l.Source, Node: l.Node,
		TokenID: l.TokenID, Changes: l.Changes,
	}}
	if l.Time != "" {
		t, _ := time.Parse(timeFormat, l.Time) // the comparison below finds an error
		e.Time = t.UnixMilli()
	}
	if l.Expires != "" {
		t, _ := time.Parse(time.RFC3339, l.Expires)
		e.Expires = t.Unix()
	}
	again, err := AppendLine(nil, &e)
	if err != nil || !bytes.Equal(again, text) {
		return Entry{}, errLine
	}
	return e, nil
}

// SequenceOf returns the number of the record in a line, without reading the rest. It returns false if there is none.
func SequenceOf(text []byte) (uint64, bool) {
	rest, ok := bytes.CutPrefix(text, []byte(`{"sequence":`))
	digits, _, _ := bytes.Cut(rest, []byte(","))
	n, err := strconv.ParseUint(string(digits), 10, 64)
	return n, ok && err == nil
}
