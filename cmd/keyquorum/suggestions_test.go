package main

import (
	"strings"
	"testing"
)

func TestAGuessedCommandGetsTheRightOne(t *testing.T) {
	for line, want := range map[string]string{
		"logout":                    `"keyquorum revoke USER"`,
		"logout ada --all":          `"keyquorum revoke USER"`,
		"Sign-Out":                  `"keyquorum revoke USER"`,
		"help logout":               `"keyquorum revoke USER"`,
		"logout --help":             `"keyquorum revoke USER"`,
		"--config missing logout":   `"keyquorum revoke USER"`,
		"user logout ada":           `"keyquorum revoke USER"`,
		"sessions revoke ada":       `"keyquorum revoke USER"`,
		"login ada":                 `"keyquorum issue USER"`,
		"recover last.backup":       `"keyquorum init --from BACKUP`,
		"backup restore":            `"backup restore" is not a command. To recover`,
		"join n1:7402":              `"keyquorum setup DIR --if-missing`,
		"add-node":                  `"keyquorum setup DIR --if-missing`,
		"cluster join":              `"keyquorum setup DIR --if-missing`,
		"ps":                        `"keyquorum status"`,
		"api-token delete 7k2mvq4h": `"keyquorum api-token revoke ID"`,

		"isue":                  `did you mean "issue"`,
		"issue logout --tll 5s": "unknown flag --tll", // a user of that name
	} {
		r := (&shell{t: t}).must(2, strings.Fields(line)...)
		if wants(t, r.errors, want); r.out != "" {
			t.Errorf("%s: %q on stdout", line, r.out)
		}
	}
}

// A guess that became a command, or that two rows have, would never get its suggestion.
func TestEverySuggestionCanBeReached(t *testing.T) {
	t.Parallel()
	for guesses, advice := range new(commands).Suggestions() {
		for guess := range strings.SplitSeq(guesses, ", ") {
			wants(t, new(shell).parse(new(commands), strings.Fields(guess+" a b")...), advice)
		}
	}
}

func TestAUserMayHaveTheNameOfAGuess(t *testing.T) {
	at(t, (&fakeNode{}).serve(t)).must(0, "sessions", "revoke")
}
