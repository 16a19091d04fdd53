package fsm

import (
	"bytes"
	"encoding/binary"
	"testing"
	"time"
)

func deviceRig(t tb) *rig {
	r := newRig(t, nil)
	r.ok(at(0), Upgrade{Format: DeviceFormat})
	r.ok(at(1), r.loginOf("ada", "phone"))
	return r
}

func (r *rig) registrationOf(session, key string) RegisterDevice {
	s, _ := r.View().RefreshState("ada", session)
	return RegisterDevice{User: "ada", Session: session, Secret: s.Secret, Key: []byte(key)}
}

func (r *rig) proofOf(session string, proofs uint64, challenged time.Time) RefreshBound {
	s, _ := r.View().RefreshState("ada", session)
	return RefreshBound{User: "ada", Session: session, Secret: s.Secret, Proofs: proofs, Challenged: challenged, Candidate: r.cand()}
}

func (r *rig) wantDevice(session, key string, bound bool) {
	r.t.Helper()
	s, _ := r.View().RefreshState("ada", session)
	if _, verdict := r.View().LoginOf("ada", session); string(s.Device.Key) != key || s.Device.Bound != bound || verdict != bound {
		r.t.Fatalf("the device is %+v, and verdicts say %t; want the key %q and %t", s.Device, verdict, key, bound)
	}
}

func TestOnlyTheFirstProofBindsABrowser(t *testing.T) {
	r := deviceRig(t)
	r.refused(at(2), r.proofOf("phone", 0, at(2)), CodeStaleProof)
	r.ok(at(2), r.registrationOf("phone", "key"))
	r.ok(at(3), r.refreshOf("ada", "phone", 1))
	r.wantDevice("phone", "key", false)
	if res := r.ok(at(4), r.proofOf("phone", 0, at(3))); res.Grant.Offer != 0 || !res.ExpiresAt.Equal(at(64)) {
		t.Errorf("a proof got the offer %d, and a token until %v", res.Grant.Offer, res.ExpiresAt)
	}
	r.wantDevice("phone", "key", true)
}

func TestABoundSessionRefusesRefreshTokensAndGoesOn(t *testing.T) {
	r := deviceRig(t)
	r.ok(at(2), r.registrationOf("phone", "key"))
	r.ok(at(2), r.proofOf("phone", 0, at(2)))
	for _, number := range []uint64{1, 99} { // the second would be reuse
		r.refused(at(1000), r.refreshOf("ada", "phone", number), CodeNoProof)
	}
	if s, _ := r.View().RefreshState("ada", "phone"); s.Spent(99, at(1000)) {
		t.Error("a bound session has a spent token")
	}
	r.refused(at(1000), Issue{User: "ada", Session: "phone", Candidate: r.cand()}, CodeRefreshOnly)
	r.ok(at(1000), r.proofOf("phone", 1, at(999)))
}

func TestAProofWorksOnceAndForTwoMinutes(t *testing.T) {
	r := deviceRig(t)
	r.ok(at(2), r.registrationOf("phone", "key"))
	r.ok(at(2), r.proofOf("phone", 0, at(2)))
	r.refused(at(3), r.proofOf("phone", 0, at(2)), CodeStaleProof)
	r.refused(at(3), r.proofOf("phone", 2, at(2)), CodeStaleProof)
	r.refused(at(123.001), r.proofOf("phone", 1, at(3)), CodeStaleProof)
	r.refused(at(200), r.proofOf("phone", 1, at(321)), CodeStaleProof)
	r.ok(at(200), r.proofOf("phone", 1, at(80)))
	old := r.proofOf("phone", 0, at(200))
	again := r.loginOf("ada", "phone")
	again.DeviceKey = []byte("key")
	r.ok(at(200), again)
	r.refused(at(200), old, CodeSessionEnded)
}

func TestAKeyIsStoredOnceAndWithinAMinute(t *testing.T) {
	r := deviceRig(t)
	adopted := r.loginOf("ada", "legacy")
	adopted.LegacyExpires = at(1e4)
	r.apply(at(1), r.loginOf("ada", "late"), UpdateSettings{AdoptUntil: new(at(1e4))})
	r.ok(at(1), adopted)
	r.refused(at(2), r.registrationOf("legacy", "key"), CodeRegistration)
	r.ok(at(61), r.registrationOf("phone", "key"))
	r.refused(at(61), r.registrationOf("phone", "thief's"), CodeRegistration)
	r.refused(at(61.001), r.registrationOf("late", "key"), CodeRegistration)
	r.wantDevice("phone", "key", false)
	adopted.DeviceKey = []byte("key")
	if (Command{Op: adopted}).Validate() == nil {
		t.Error("an adoption can have a key")
	}
}

func TestALoginIsNotRepeatedOnceItHasAKey(t *testing.T) {
	r := deviceRig(t)
	browser, app := r.loginOf("ada", "browser"), r.loginOf("ada", "app")
	browser.Request, app.Request, app.DeviceKey = 7, 9, []byte("thumbprint")
	r.apply(at(2), browser, app)
	r.wantDevice("app", "thumbprint", true)
	r.ok(at(2), browser)
	r.ok(at(3), r.registrationOf("browser", "key"))
	r.refused(at(4), browser, CodeRegistration)
	r.refused(at(4), app, CodeRegistration)
}

func TestOnlyLoginsHaveALoginTimeAndNothingChangesIt(t *testing.T) {
	r := deviceRig(t)
	adopted := r.loginOf("ada", "legacy")
	adopted.LegacyExpires = at(1e4)
	r.ok(at(1), UpdateSettings{AdoptUntil: new(at(1e4))})
	r.ok(at(1), adopted)
	r.ok(at(1), Issue{User: "ada", Session: "plain", Label: new("Desk"), Candidate: r.cand()})
	r.ok(at(400), r.refreshOf("ada", "phone", 1))
	r.ok(at(401), SetClaims{User: "ada", Seen: r.View().Revision(), Items: []SessionClaims{{"phone", []byte("guest")}}})
	for session, want := range map[string]time.Time{"phone": at(1), "legacy": {}, "plain": {}, "none": {}} {
		if got, bound := r.View().LoginOf("ada", session); !got.Equal(want) || bound {
			t.Errorf("%s: %v, %t; want %v", session, got, bound, want)
		}
	}
}

func TestFormat2RefusesDevices(t *testing.T) {
	r := upgradedRig(t)
	r.ok(at(1), r.loginOf("ada", "phone"))
	app := r.loginOf("ada", "app")
	app.DeviceKey = []byte("thumbprint")
	for _, op := range []Op{app, r.registrationOf("phone", "key"), r.proofOf("phone", 0, at(1))} {
		r.refused(at(1), op, CodeFormat)
	}
}

func TestGoldenHistoryOfDevices(t *testing.T) {
	r := &rig{FSM: New(Config{}), t: t}
	var log []byte
	send := func(now float64, ops ...Op) {
		l := r.log(at(now), ops...)
		log = append(binary.AppendUvarint(log, uint64(len(l.Data))), l.Data...)
		for i, res := range r.Apply(l).([]Result) {
			if res.Err != nil {
				t.Fatalf("%+v: %v", ops[i], res.Err)
			}
		}
	}
	app := r.loginOf("ada", "app")
	app.DeviceKey = []byte("thumbprint")
	send(0, Found{ClusterID: "c1", Settings: DefaultSettings(), KeyringCheck: []byte("check")}.InFormat(DeviceFormat))
	send(1, app, r.loginOf("ada", "bound"), r.loginOf("ada", "registered"))
	send(2, r.registrationOf("bound", "one"), r.registrationOf("registered", "two"))
	send(300, r.proofOf("bound", 0, at(299)), r.proofOf("bound", 1, at(300)))
	snapshot := snapshotOf(t, r.FSM)
	checkGoldenHistory(t, DeviceFormat, "devices", log, snapshot)

	r.FSM = restored(t, snapshot)
	if !bytes.Equal(snapshotOf(t, r.FSM), snapshot) {
		t.Error("the snapshot does not restore the state")
	}
	r.recoverFrom(r.View(), at(301))
	r.wantDevice("app", "thumbprint", true)
	r.wantDevice("bound", "one", true)
	r.wantDevice("registered", "two", false)
}

func TestABackupDoesNotUndoABindingThatMayBeCommitted(t *testing.T) {
	r := deviceRig(t)
	unbound := r.View()
	r.ok(at(2), r.registrationOf("phone", "key"))
	registered := r.View()
	r.ok(at(3), r.proofOf("phone", 0, at(2)))
	bound := r.View()
	r.ok(at(4), r.proofOf("phone", 1, at(3)))
	for name, c := range map[string]struct {
		committed, later *View
		kept             bool
	}{
		"a registration": {unbound, registered, true}, "a binding": {registered, bound, false},
		"both": {unbound, bound, false}, "another proof": {bound, r.View(), true},
	} {
		if _, kept := reread(t, c.committed.WithRevocationsOf(c.later)).RefreshState("ada", "phone"); kept != c.kept {
			t.Errorf("after %s, the backup has the session: %t", name, kept)
		}
	}
}
