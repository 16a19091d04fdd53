package console

import (
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

var eventAndLabel = regexp.MustCompile(`(?s)<span class="tag \w*">(\w+)</span></td>\s*<td><a.*?</a>(?: <bdi class="label">(.*?)</bdi>)?`)

// rowsOf returns the events of users in a page, each with its label.
func rowsOf(page string) string {
	var rows []string
	for _, match := range eventAndLabel.FindAllStringSubmatch(page, -1) {
		rows = append(rows, strings.TrimSpace(match[1]+" "+match[2]))
	}
	return strings.Join(rows, ", ")
}

func TestALabelIsNotGivenToAnEarlierSessionWithTheSameID(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newScene(t, event{}, plain)
		logIn := func(label string) *client.Token {
			return s.issue(client.InSession("tab"), client.WithRefresh(0, 0), client.WithLabel(label))
		}
		check := func(path, token, want string) {
			t.Helper()
			time.Sleep(time.Second) // until the records are stored
			if got := rowsOf(s.page(path, token)); got != want {
				t.Errorf("%s has the rows %q, want %q", path, got, want)
			}
		}
		check("/audit?user=ada", "", "TOKEN_ISSUED first-device, KEY_MADE first-device")
		second := logIn("second")
		logIn("<third>") // in the same second
		check("/user?name=ada", "", "KEY_MADE &lt;third&gt;, KEY_MADE &lt;third&gt;, SESSION_ENDED, KEY_MADE, KEY_MADE, SESSION_ENDED, KEY_MADE")
		if page := s.page("/audit?user=ada&kind=KEY_MADE", ""); !strings.HasSuffix(rowsOf(page), ", KEY_MADE") {
			t.Errorf("without the endings, the rows are %q", rowsOf(page))
		}
		for _, token := range []string{second.Reveal(), second.RevealRefresh()} {
			check("/token", token, "SESSION_ENDED") // not the end of the first session, which was before its key
			if strings.Contains(s.page("/token", token), "third") {
				t.Error("a token of the second session has the label of the third")
			}
		}
	})
}
