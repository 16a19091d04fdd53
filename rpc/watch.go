package rpc

import (
	"cmp"
	"fmt"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

func checkAlive(req *v1.AliveRequest) error {
	if (req.GetToken() == "") == (len(req.GetWatches()) == 0) {
		return fault.Invalid("token", "send either an access token, or the watches that earlier calls returned")
	}
	for i, w := range req.GetWatches() {
		if !isWatch(w) {
			return fault.Invalid(fmt.Sprintf("watches[%d]", i), "must be a watch as Alive returned it for a token")
		}
	}
	return cmp.Or(
		checkLen("audience", len(req.GetAudience()), maxText),
		checkLen("callerId", len(req.GetCallerId()), callerIDLen),
	)
}

func isWatch(w *v1.Watch) bool {
	_, err := fsm.ParseKeyID(w.GetId())
	return cmp.Or(err, checkUser(w), checkOptional("session", w.GetSession())) == nil &&
		(w.GetExpiresAt() == nil || w.GetExpiresAt().IsValid())
}
