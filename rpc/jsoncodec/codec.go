// Package jsoncodec is the JSON of Keyquorum's API: protobuf's mapping to JSON, with stricter rules for requests. A misspelled
// field that is ignored could cost a caller a shorter lifetime or an audience.
//
// In requests, names must be in camelCase and known, and enums must be names. A duration can be 900, "900s" or "30d".
// A byte order mark and UTF-16 are accepted. The rules of internal/strictjson apply as well.
// Answers have all fields, also those with default values, in the order of their numbers and without white space. So the same
// message always has the same bytes.
package jsoncodec

import (
	"bytes"
	"encoding/json"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Append appends m to dst.
func Append(dst []byte, m proto.Message) ([]byte, error) {
	spaced, err := protojson.MarshalOptions{EmitDefaultValues: true}.Marshal(m)
	if err != nil {
		return nil, fmt.Errorf("encode %s as JSON: %w", m.ProtoReflect().Descriptor().FullName(), err)
	}
	out := bytes.NewBuffer(dst)
	err = json.Compact(out, spaced) // protojson adds spaces at random, so that nobody relies on its bytes
	return out.Bytes(), err
}
