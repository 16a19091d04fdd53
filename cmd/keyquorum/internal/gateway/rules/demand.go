package rules

import (
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/keyquorum/keyquorum/internal/duration"
)

// Demand is what a page requires of a session besides its claims. The zero Demand requires nothing.
type Demand struct {
	// Recent is the longest time since the login; 0 for no limit.
	Recent Seconds `json:"recentSeconds,omitempty"`
	// Bound requires a session that is bound to a device.
	Bound bool `json:"bound,omitempty"`
}

// Seconds is a length of time.
type Seconds int64

// Duration converts s.
func (s Seconds) Duration() time.Duration { return time.Duration(s) * time.Second }

// and returns the demand that is met where both d and other are.
func (d Demand) and(other Demand) Demand {
	if d.Recent == 0 || other.Recent > 0 && other.Recent < d.Recent {
		d.Recent = other.Recent
	}
	d.Bound = d.Bound || other.Bound
	return d
}

func (p *parser) age(at string, n *yaml.Node) Seconds {
	text := p.text(at, n)
	switch d, err := duration.Parse(text); {
	case text == "": // text has reported why
	case err != nil:
		p.fault(at, "%q is not the longest time since the login: %v", text, err)
	case d < time.Second || d%time.Second != 0:
		p.fault(at, "%q must be whole seconds, and at least 1s: write it like 5m, or remove the key for no limit", text)
	default:
		return Seconds(d / time.Second)
	}
	return 0
}
