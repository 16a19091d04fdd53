package client

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestRefusalsAreLimitedInAgeAndNumber(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r refusals
		r.add("old")
		time.Sleep(refusalLife)
		if r.has("old") {
			t.Error("a refusal outlasts its time")
		}
		if r.add("new"); r.has("old") || !r.has("new") {
			t.Error("want only the new refusal")
		}
		for i := range maxRefusals {
			r.add(strconv.Itoa(i))
		}
		if len(r.hashes) > maxRefusals {
			t.Errorf("%d refusals are kept", len(r.hashes))
		}
	})
}
