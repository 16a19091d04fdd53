package testkit

import "testing"

func TestTheSwitchSelectsTestsAndRounds(t *testing.T) {
	for level, want := range map[string]int{"": 1, "quick": 1, "full": 2, "deep": 3} {
		t.Setenv(Switch, level)
		ran := false
		t.Run(level, func(t *testing.T) { Full(t); ran = true })
		if rounds := ByLevel(1, 2, 3); rounds != want || ran != (want > 1) {
			t.Errorf("%q: %d rounds, want %d; the long test ran: %t", level, rounds, want, ran)
		}
	}
}

func TestAMistypedLevelIsNotTakenForQuick(t *testing.T) {
	t.Setenv(Switch, "ful")
	defer func() { _ = recover() }()
	t.Errorf("quick: %v, want a panic", Quick())
}
