package token

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/strictjson"
)

// CheckSubject returns a *fault.InvalidError about field if s is not a valid name for a token's user.
func CheckSubject(field, s string) error {
	if err := identity.CheckName(s); err != nil {
		return fault.Invalid(field, err.Error())
	}
	return nil
}

// CheckAudience returns an error if there are more than MaxAudience audiences, or one has no valid name. The error is a
// *fault.InvalidError about the first one at fault, as in "audience[3]".
func CheckAudience(audience []string) error {
	if len(audience) > MaxAudience {
		return fault.Invalid("audience", fmt.Sprintf("must not have more than %d entries", MaxAudience))
	}
	for i, s := range audience {
		if err := identity.CheckName(s); err != nil {
			return fault.Invalid(fmt.Sprintf("audience[%d]", i), err.Error())
		}
	}
	return nil
}

// CheckClaims returns an error if custom claims cannot be in a token. A name must not be reserved, and no two names in
// an object may differ only in case, because some readers ignore case. Every value must survive a JSON parser
// unchanged. The claims are limited to MaxDepth levels, and to MaxClaims bytes as JSON.
//
// The error is a *fault.InvalidError about the first value at fault, as in "claims.list[2].n".
func CheckClaims(claims *structpb.Struct) error {
	if len(claims.GetFields()) == 0 {
		return nil
	}
	for _, name := range slices.Sorted(maps.Keys(claims.GetFields())) {
		if known, folds := foldsTo(name); folds {
			return fault.Invalid(strictjson.Member("claims", strictjson.Member(name, "")), fmt.Sprintf("%q is set by Keyquorum, in upper or lower case", known))
		}
	}
	if path, reason := checkObject(claims, 1); reason != "" {
		return fault.Invalid(strictjson.Member("claims", path), reason)
	}
	b, err := encode(claims.AsMap())
	if err != nil {
		return fault.Invalid("claims", "cannot be written as JSON")
	}
	if len(b) > MaxClaims {
		return fault.Invalid("claims", fmt.Sprintf("has %d bytes as JSON, more than %d", len(b), MaxClaims))
	}
	return nil
}

// checkValue returns the path of what is wrong in a claim, and the reason; both are empty if nothing is. depth is the number of
// objects and arrays around the claim.
func checkValue(v *structpb.Value, depth int) (path, reason string) {
	switch v := v.GetKind().(type) {
	case nil:
		return "", "has no value"
	case *structpb.Value_StringValue:
		if !utf8.ValidString(v.StringValue) {
			return "", "must be valid UTF-8"
		}
	case *structpb.Value_NumberValue:
		return "", checkNumber(v.NumberValue)
	case *structpb.Value_StructValue:
		return checkObject(v.StructValue, depth+1)
	case *structpb.Value_ListValue:
		return checkArray(v.ListValue, depth+1)
	}
	return "", ""
}

var tooDeep = fmt.Sprintf("is nested deeper than %d levels", MaxDepth)

func checkObject(object *structpb.Struct, depth int) (path, reason string) {
	if depth > MaxDepth {
		return "", tooDeep
	}
	seen := make(map[string]string, len(object.GetFields()))
	for _, name := range slices.Sorted(maps.Keys(object.GetFields())) {
		one := folded(name)
		if other, twice := seen[one]; twice {
			return strictjson.Member(name, ""), fmt.Sprintf("differs from %q in case only", other)
		}
		seen[one] = name
		if !utf8.ValidString(name) {
			return strictjson.Member(name, ""), "its name must be valid UTF-8"
		}
		if path, reason := checkValue(object.GetFields()[name], depth); reason != "" {
			return strictjson.Member(name, path), reason
		}
	}
	return "", ""
}

// folded returns the same text for two names exactly if strings.EqualFold calls them equal.
func folded(name string) string {
	return strings.Map(func(r rune) rune {
		least := r
		for other := unicode.SimpleFold(r); other != r; other = unicode.SimpleFold(other) {
			least = min(least, other)
		}
		return least
	}, name)
}

func checkArray(array *structpb.ListValue, depth int) (path, reason string) {
	if depth > MaxDepth {
		return "", tooDeep
	}
	for i, v := range array.GetValues() {
		if path, reason := checkValue(v, depth); reason != "" {
			return strictjson.Element(i, path), reason
		}
	}
	return "", ""
}

// checkNumber refuses numbers that JSON cannot represent, and integers that JSON parsers round.
func checkNumber(f float64) (reason string) {
	switch {
	case math.IsNaN(f) || math.IsInf(f, 0):
		return "must be a finite number"
	case math.Abs(f) > MaxInteger: // from there on, each float64 is an integer
		return fmt.Sprintf("is an integer beyond ±%d, which JSON does not keep exactly: send it as a string", int64(MaxInteger))
	}
	return ""
}
