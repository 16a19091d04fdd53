package cli

import (
	"fmt"
	"strings"
)

// Plural returns the word that goes with the number n.
func Plural(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// Both lists names in a sentence: "n1, n2 and n3".
func Both(names []string) string { return listed(names, " and ") }

// Either lists names in a sentence: "n1, n2 or n3".
func Either(names []string) string { return listed(names, " or ") }

// maxListed limits the names in a sentence.
const maxListed = 5

func listed(names []string, last string) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s%s%d more", strings.Join(names[:maxListed], ", "), last, more)
	}
	if len(names) < 2 {
		return strings.Join(names, "")
	}
	return strings.Join(names[:len(names)-1], ", ") + last + names[len(names)-1]
}

// YesNo returns "yes" or "no".
func YesNo(yes bool) string {
	if yes {
		return "yes"
	}
	return "no"
}
