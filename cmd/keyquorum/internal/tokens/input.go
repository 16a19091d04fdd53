package tokens

import (
	"cmp"
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
)

// readToken returns the value of the argument what, or stdin if it is "-", without what was copied along with it.
func readToken(ctx context.Context, s *cli.Session, what, value string) (string, error) {
	if value == "-" {
		text, err := s.Read(ctx, what, value)
		if err != nil {
			return "", err
		}
		if value = strings.TrimSpace(string(text)); value == "" {
			return "", cli.Usagef("%s: there is none on stdin", what)
		}
	}
	return cmp.Or(secret.Unwrap(value), value), nil
}

// readSessionToken is readToken, but picks the refresh token out of a cookie or the output of an earlier command.
// It does not choose among several: the wrong one would end a session.
func readSessionToken(ctx context.Context, s *cli.Session, what, value string) (string, error) {
	text, err := readToken(ctx, s, what, value)
	found := refreshTokensIn(text)
	switch len(found) {
	case 0:
		return text, err
	case 1:
		return found[0], nil
	}
	return "", cli.Usagef("%s: has %d refresh tokens: give only the newest one of one session", what, len(found))
}

var tokenWord = regexp.MustCompile(`[\w-]+`)

// refreshTokensIn returns the distinct words of a text that have the form of a refresh token.
func refreshTokensIn(text string) []string {
	found := slices.DeleteFunc(tokenWord.FindAllString(text, -1), func(word string) bool {
		_, ok := token.ParseRefresh(word)
		return !ok
	})
	slices.Sort(found)
	return slices.Compact(found)
}
