package node

import (
	"slices"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

func TestWhichAPITokensExpireSoon(t *testing.T) {
	const day = 24 * time.Hour
	now := time.Unix(1_800_000_000, 0)
	token := func(id, name string, life, left time.Duration) fsm.APIToken {
		return fsm.APIToken{ID: id, Name: name, Created: now.Add(left - life), Expires: now.Add(left)}
	}
	var got []string
	for _, t := range expiringSoon([]fsm.APIToken{
		{ID: "never expires", Created: now.Add(-day)},
		token("yearly, due", "shop", 365*day, 13*day),
		token("yearly", "shop", 365*day, 15*day),
		token("hourly, replaced", "ci", time.Hour, time.Minute),
		token("hourly", "ci", time.Hour, 31*time.Minute),
		token("hourly, not replaced", "cron", time.Hour, time.Minute),
	}, now) {
		got = append(got, t.ID)
	}
	if !slices.Equal(got, []string{"hourly, not replaced", "yearly, due"}) {
		t.Errorf("got %q", got)
	}
}

func TestManyExpiryWarningsAreAbridged(t *testing.T) {
	got := abridged(make([]string, 500), "API tokens")
	if len(got) != 11 || got[10] != "490 more API tokens expire soon" {
		t.Errorf("got %q", got)
	}
}
