package model

import (
	"github.com/keyquorum/keyquorum/internal/testkit"
)

func designed() []Bounds {
	all := []Bounds{
		partition(), retried(), uncommitted(), ages(), restarted(), snapshots(), future(), futureAlone(), linearizable(),
		joins(), leaves(), leavesAlone(), leavesStale(), leavesRestarted(), leavesRestored(), reelected(), replica(),
		goodbyes(), silences(),
	}
	switch {
	case deep:
		return apply(all, deepened)
	case testkit.Quick():
		return apply(all, lightened)
	default:
		return all
	}
}

func apply(all []Bounds, change func(Bounds) Bounds) []Bounds {
	for i := range all {
		all[i] = change(all[i])
	}
	return all
}

// deepened allows more events. The exploration then takes minutes and gigabytes.
func deepened(x Bounds) Bounds {
	x.EveryStep = true
	x.Time++
	x.Log++
	return x
}

// lightened allows fewer events for the quick tests.
func lightened(x Bounds) Bounds {
	switch x.Name {
	case ages().Name, linearizable().Name:
		x.Asks = 1
	case restarted().Name:
		x.Elections, x.Revokes = 1, 1
	case future().Name:
		x.Split, x.Asks = false, 1
	case leaves().Name:
		x.Log, x.Asks = 3, 0
	case leavesStale().Name, goodbyes().Name:
		x.Elections = 0
	}
	return x
}
