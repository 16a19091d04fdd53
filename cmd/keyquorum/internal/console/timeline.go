package console

import (
	"cmp"
	"fmt"
	"time"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// sessionCard shows a session. It has two time lines, as a login can last a month and its keys minutes.
type sessionCard struct {
	*v1.Session
	Started, Renewed *moment
	// Ends is when the session ends without another token. Idle and Absolute are nil if there is no such limit.
	Ends, Idle, Absolute *moment
	// IdleFirst reports whether the idle limit comes before the absolute one.
	IdleFirst bool
	// LifeNow and LifeEnd are places on the line from the start to the absolute limit.
	LifeNow, LifeEnd percent

	Keys []keyBar
	// KeysNow is a place on the lines of the keys.
	KeysNow percent
}

type keyBar struct {
	ID     string
	Active bool
	// LastToken is nil if the key has signed none.
	Created, LastToken *moment
	From, Width        percent
}

// percent is a place or a length on a time line.
type percent float64

func (p percent) String() string { return fmt.Sprintf("%.2f%%", float64(p)) }

// axis is the period of a time line.
type axis struct{ from, to time.Time }

func (a axis) at(t time.Time) percent {
	return percent(100 * min(1, max(0, t.Sub(a.from).Seconds()/max(1, a.to.Sub(a.from).Seconds()))))
}

// endOf returns when a session ends without another token.
func endOf(s *v1.Session, now time.Time) *moment {
	return momentOf(cmp.Or(s.GetRefreshExpiresAt(), s.GetExpiresAt()), now)
}

func cardOf(d *v1.SessionDetail, now time.Time) sessionCard {
	s := d.GetSession()
	card := sessionCard{
		Session: s, Started: momentOf(s.GetStartedAt(), now), Renewed: momentOf(s.GetRenewedAt(), now),
		Ends: endOf(s, now), Idle: momentOf(d.GetIdleExpiresAt(), now), Absolute: momentOf(d.GetSessionExpiresAt(), now),
	}
	if card.Absolute != nil {
		life := axis{s.GetStartedAt().AsTime(), card.Absolute.Time}
		card.LifeNow, card.LifeEnd = life.at(now), life.at(s.GetRefreshExpiresAt().AsTime())
		card.IdleFirst = card.Idle != nil && card.Idle.Before(card.Absolute.Time)
	}
	if len(d.GetKeys()) == 0 {
		return card
	}
	keys := axis{d.GetKeys()[0].GetCreatedAt().AsTime(), s.GetExpiresAt().AsTime()}
	card.KeysNow = keys.at(now)
	for _, k := range d.GetKeys() {
		const thinnest = 1
		from := min(keys.at(k.GetCreatedAt().AsTime()), 100-thinnest)
		to := max(card.KeysNow, keys.at(k.GetLastTokenExpiresAt().AsTime()))
		card.Keys = append(card.Keys, keyBar{
			ID: k.GetId(), Active: k.GetId() == s.GetKeyId(),
			Created: momentOf(k.GetCreatedAt(), now), LastToken: momentOf(k.GetLastTokenExpiresAt(), now),
			From: from, Width: max(thinnest, to-from),
		})
	}
	return card
}
