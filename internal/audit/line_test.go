package audit

import (
	"encoding/json"
	"testing"
	"time"

	"pgregory.net/rapid"
)

// Files of earlier versions were written by encoding/json, and ParseLine accepts no other spelling.
func TestALineIsWhatEncodingJSONWrites(t *testing.T) {
	text := rapid.OneOf(rapid.Just(""), rapid.StringMatching(`[ -~]{1,4}`), rapid.String(), rapid.Just("\xff\x7f"))
	rapid.Check(t, func(t *rapid.T) {
		e := rapid.Make[Entry]().Draw(t, "entry")
		e.Time, e.Expires = e.Time%1e15, e.Expires%1e12 // beyond the year 9999, and before the year 0
		for _, field := range []*string{&e.Subject, &e.Session, &e.KeyID, &e.Actor, &e.Source, &e.Node, &e.TokenID} {
			*field = text.Draw(t, "text")
		}
		l := line{
			Sequence: e.Sequence, Position: e.Position, Kind: e.Kind, Subject: e.Subject, Session: e.Session,
			Keys: e.Keys, KeyID: e.KeyID, Previous: e.PreviousKeyID, Reason: e.Reason, Actor: e.Actor, Source: e.Source,
			Node: e.Node, TokenID: e.TokenID, Changes: e.Changes, Hash: e.Hash,
		}
		if e.Time != 0 {
			l.Time = time.UnixMilli(e.Time).UTC().Format(timeFormat)
		}
		if e.Expires != 0 {
			l.Expires = time.Unix(e.Expires, 0).UTC().Format(time.RFC3339)
		}
		want, _ := json.Marshal(&l)
		if got, err := AppendLine(nil, &e); err != nil || string(got) != string(want)+"\n" {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	})
}
