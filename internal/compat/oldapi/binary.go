package oldapi

import (
	"bytes"
	"iter"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// CheckBinary returns an error if a binary request uses a field number with the meaning that it had in 0.0.1.
func CheckBinary(body []byte, of proto.Message) error {
	switch of.(type) {
	case *v1.IssueRequest:
		return checkIssue(body)
	case *v1.InitRequest, *v1.UpdateSettingsRequest:
		for number, settings := range fields(body) {
			for setting := range fields(settings) {
				if number == 1 && setting == 7 {
					return fault.Invalid(maxRetiringKeys, NoRetiringKeys)
				}
			}
		}
	}
	return nil
}

// The tags that an encoded Duration or Struct begins with. They are control characters, which no name contains.
const (
	durationTags = "\x08\x10"
	structTag    = "\x0a"
)

// checkIssue recognizes ttl, audience and claims at the numbers that session, ttl and audience have today.
//
// It does not translate them. Otherwise, whoever chooses the session or audience that an application passes on could
// set the token's lifetime or claims.
func checkIssue(body []byte) error {
	var session, ttl, audience []byte
	for number, content := range fields(body) {
		switch {
		case number == 2:
			session = content
		case number == 3 && !bytes.ContainsAny(ttl, durationTags): // protobuf merges repeated messages
			ttl = content
		case number == 4 && audience == nil:
			audience = content
		}
	}
	const control = "must not contain control characters"
	switch {
	case bytes.IndexAny(session, durationTags) == 0:
		return renumbered("session", control, "ttl")
	case len(ttl) > 0 && !bytes.ContainsAny(ttl, durationTags):
		return renumbered("ttl", "is not a valid duration", "audience")
	case bytes.HasPrefix(audience, []byte(structTag)):
		return renumbered("audience[0]", control, "claims")
	}
	return nil
}

func renumbered(field, reason, was string) error {
	return fault.Invalid(field,
		reason+". Clients of 0.0.1 send "+was+" with this field number: update the client, or send JSON"+seeDocs)
}

// fields yields the fields of an encoded message up to the first malformed one. The content of a number is nil.
func fields(message []byte) iter.Seq2[protowire.Number, []byte] {
	return func(yield func(protowire.Number, []byte) bool) {
		for rest := message; len(rest) > 0; {
			number, wire, size := protowire.ConsumeField(rest)
			if size < 0 {
				return
			}
			var content []byte
			if wire == protowire.BytesType {
				_, _, tag := protowire.ConsumeTag(rest)
				content, _ = protowire.ConsumeBytes(rest[tag:])
			}
			if !yield(number, content) {
				return
			}
			rest = rest[size:]
		}
	}
}
