package admin

import (
	"strings"
	"testing"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func TestTheNextStepOfARotation(t *testing.T) {
	members := []*v1.KeyringMember{{NodeId: "a", Name: "n1", Answered: true}, {NodeId: "b", Name: "n2", Answered: true}, {NodeId: "c", Name: "n3"}}
	primary := &v1.MasterKey{Id: 1, State: v1.MasterKey_PRIMARY, Holders: []string{"a", "b", "c"}}
	for _, c := range []struct {
		key  *v1.MasterKey
		left uint64
		want string
	}{
		{&v1.MasterKey{Id: 2, State: v1.MasterKey_NEXT, Holders: []string{"a"}}, 0, "copy the keyring that has master key 2 to n2."},
		{&v1.MasterKey{Id: 2, State: v1.MasterKey_NEXT, Holders: []string{"a", "b"}}, 0, "bring back n3, or remove it"},
		{&v1.MasterKey{Id: 2, State: v1.MasterKey_NEXT, Holders: []string{"a", "b", "c"}}, 0, "wait: master key 2 becomes the primary one"},
		{&v1.MasterKey{Id: 2, State: v1.MasterKey_UNUSED, Holders: []string{"b"}}, 0, "copy the keyring that has master key 2 to n1."},
		{&v1.MasterKey{Id: 2, State: v1.MasterKey_OLDER, Keys: 7}, 7, "wait until all keys are sealed again"},
	} {
		status := &v1.KeyringStatusResponse{Members: members, MasterKeys: []*v1.MasterKey{primary, c.key}, KeysToRewrap: c.left}
		if got := nextStep(status, nil); !strings.HasPrefix(got, c.want) {
			t.Errorf("%v: %s, want %s", c.key, got, c.want)
		}
	}
}

func TestWhoHoldsAMasterKey(t *testing.T) {
	status := &v1.KeyringStatusResponse{Members: []*v1.KeyringMember{
		{NodeId: "a", Name: "n1", Answered: true}, {NodeId: "b", Name: "n2", Answered: true}, {NodeId: "c", Name: "n3"},
	}}
	if got := holders(status, &v1.MasterKey{Holders: []string{"a"}}); got != "1 of 3; not by n2; no answer from n3" {
		t.Error(got)
	}
	if got := holders(status, &v1.MasterKey{State: v1.MasterKey_RETIRED}); got != "0 of 3; no answer from n3" {
		t.Error(got)
	}
}
