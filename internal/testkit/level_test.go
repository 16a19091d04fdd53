package testkit

import "testing"

func TestTheSwitchSelectsTestsAndRounds(t *testing.T) {
	for level, want := range map[string]int{"": 1, "quick": 1, "full": 2, "deep": 3} {
		t.Setenv(Switch, level)
		ran := 1
		for _, gate := range []func(testing.TB){Full, Deep} {
			t.Run(level, func(t *testing.T) { gate(t); ran++ })
		}
		if rounds := ByLevel(1, 2, 3); rounds != want || ran != want {
			t.Errorf("%q: %d rounds and %d tests, want %d of each", level, rounds, ran, want)
		}
	}
}

func TestAMistypedLevelIsNotTakenForQuick(t *testing.T) {
	t.Setenv(Switch, "ful")
	defer func() { _ = recover() }()
	t.Errorf("quick: %v, want a panic", Quick())
}
