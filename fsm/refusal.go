package fsm

import "time"

// Code is the reason of a refusal.
type Code uint8

const (
	// CodeInvalid means that no state would accept the value of Refusal.Field.
	CodeInvalid Code = iota + 1
	// CodeUnknownSession means that there is no such session.
	CodeUnknownSession
	// CodeSessionEnded means that a renewal, a refresh or an adoption is not possible: the user has to log in.
	CodeSessionEnded
	// CodeNeedCandidate means that an Issue needs a candidate. Propose it again with one.
	CodeNeedCandidate
	// CodeTooManyKeys means that a Rotate would lead to a third key. Refusal.RetryAt is set.
	CodeTooManyKeys
	// CodeNeedTime means that the command needs a time, and the entry has none, or one that is much earlier than the log's; or that
	// the log's time is being set back.
	CodeNeedTime
	// CodeTimeMoved means that the log's time is not the one to set back, or is being set back already.
	CodeTimeMoved
	// CodeFounded means that the cluster is founded already.
	CodeFounded
	// CodeNotFounded means that the cluster is not founded yet.
	CodeNotFounded
	// CodeUnknownMember means that the member to remove was removed before.
	CodeUnknownMember
	// CodeRemovedMember means that the member to add was removed before.
	CodeRemovedMember
	// CodeAPITokenExists means that another API token has the id.
	CodeAPITokenExists
	// CodeTooManyAPITokens means that there are MaxAPITokens already.
	CodeTooManyAPITokens
	// CodeUnknownAPIToken means that there is no such API token.
	CodeUnknownAPIToken
	// CodeUnknownCaller means that the command came from an API token that was revoked or has expired.
	CodeUnknownCaller
	// CodeMasterKeyRetired means that a candidate is encrypted with a retired master key. Propose one that is encrypted with the primary
	// one.
	CodeMasterKeyRetired
	// CodeMasterKeyInUse means that the master key to retire is the primary one, or still encrypts keys.
	CodeMasterKeyInUse
	// CodeMasterKeyUsed means that the new master key is or was the primary one, or is retired.
	CodeMasterKeyUsed
	// CodeMasterKeyLacking means that a member may not have the new master key.
	CodeMasterKeyLacking
	// CodeFormat means that a member may not read the cluster's format, or the one to upgrade to.
	CodeFormat
	// CodeRefreshOnly means that an Issue names a session that can refresh.
	CodeRefreshOnly
	// CodeSessionBegun means that a SetClaims can have missed a session. Propose one that is made from a newer View.
	CodeSessionBegun
	// CodeAdoption means that adoption was never opened, or cannot open again.
	CodeAdoption
	// CodeCallerLimit means that the limits of the caller's API token do not allow the command.
	CodeCallerLimit
	// CodeNewerSession means that a Login would replace a session that is newer than its order number.
	CodeNewerSession
	// CodeRegistration means that a session accepts no device's key any more, or has one and cannot repeat its Login.
	CodeRegistration
	// CodeNoProof means that a Refresh names a session that is bound to a device.
	CodeNoProof
	// CodeStaleProof means that the challenge of a RefreshBound is used or old.
	CodeStaleProof
)

// Refusal is the result of a command that the state has refused. The command changed nothing, on any node.
type Refusal struct {
	Code Code
	// Field is the path of the invalid field in the JSON request, or empty.
	Field string
	// Message tells the caller what is wrong.
	Message string
	// RetryAt is when the same command can succeed; zero if that is not known.
	RetryAt time.Time
}

func (r *Refusal) Error() string {
	if r.Field != "" {
		return r.Field + ": " + r.Message
	}
	return r.Message
}

// Is compares only codes, for errors.Is(err, &Refusal{Code: CodeUnknownSession}).
func (r *Refusal) Is(target error) bool {
	t, ok := target.(*Refusal)
	return ok && t.Code == r.Code
}
