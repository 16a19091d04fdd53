package fsm

import "time"

// Limits of the settings. Durations are in whole milliseconds.
const (
	// MinLifetime and MaxLifetime limit the lifetimes of tokens. Expiries are in whole seconds.
	MinLifetime = time.Second
	MaxLifetime = 366 * 24 * time.Hour
	// MaxForgetAfter is the highest Settings.ForgetAfter.
	MaxForgetAfter = 10 * MaxLifetime
	// MaxSessionLifetime is the highest Settings.MaxSession.
	MaxSessionLifetime = 10 * MaxLifetime
	// MaxWantedVoters is the highest Settings.WantedVoters. More voters make commits slower.
	MaxWantedVoters = 9
	// MaxStalenessLimit is the highest Settings.MaxStaleness. A revocation during a partition takes up to 5/4 of it.
	MaxStalenessLimit = 20 * time.Second
)

func checkMode(field string, m Mode) *Refusal {
	if m != Overlap && m != Strict {
		return invalid(field, "must be OVERLAP or STRICT")
	}
	return nil
}

func checkForgetAfter(field string, d time.Duration) *Refusal {
	return checkOptionalDuration(field, d, MaxForgetAfter)
}

func checkSessionLimit(field string, n int) *Refusal {
	if n < 1 || n > MaxSessions {
		return invalid(field, "must be from 1 to %d", MaxSessions)
	}
	return nil
}

func checkAdoptUntil(field string, t time.Time) *Refusal {
	if t.IsZero() {
		return invalid(field, "cannot be removed: to end adoption, set it to the present time")
	}
	return checkTime(field, t)
}

func (s *Settings) checkMaxTTL(field string, d time.Duration) *Refusal {
	r := checkDuration(field, d, MaxLifetime)
	if r == nil && d < s.MinTTL {
		return invalid(field, "must not be below minTtl, which is %s", inSeconds(s.MinTTL))
	}
	return r
}

func (s *Settings) checkDefaultTTL(field string, d time.Duration) *Refusal {
	if d < s.MinTTL || d > s.MaxTTL {
		return invalid(field, "must be from minTtl to maxTtl, %s to %s", inSeconds(s.MinTTL), inSeconds(s.MaxTTL))
	}
	return checkDuration(field, d, MaxLifetime)
}

func checkWantedVoters(field string, n int) *Refusal {
	if n < 1 || n > MaxWantedVoters || n%2 == 0 {
		return invalid(field, "must be odd, from 1 to %d", MaxWantedVoters)
	}
	return nil
}

func checkRegion(field, region string) *Refusal { return checkText(field, region, false) }

func onOrOff(string, bool) *Refusal { return nil }

// upTo returns the check of a duration from 1 s to most.
func upTo(most time.Duration) func(string, time.Duration) *Refusal {
	return func(field string, d time.Duration) *Refusal { return checkDuration(field, d, most) }
}

// checkOptionalDuration also accepts zero.
func checkOptionalDuration(field string, d, most time.Duration) *Refusal {
	if d == 0 {
		return nil
	}
	return checkDuration(field, d, most)
}

// checkDuration checks that d is from 1 s to most, and in whole milliseconds.
func checkDuration(field string, d, most time.Duration) *Refusal {
	if d < MinLifetime || d > most {
		return invalid(field, "must be from %s to %s", inSeconds(MinLifetime), inSeconds(most))
	}
	if d%time.Millisecond != 0 {
		return invalid(field, "must be in whole milliseconds")
	}
	return nil
}
