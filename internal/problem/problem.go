// Package problem names what can be wrong with a cluster. Nodes report problems, "keyquorum status" and the console add those that
// no single node can see, and each leads to a page of the manual.
package problem

import (
	"cmp"
	"slices"
	"strings"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Kind is the name by which scripts know a problem. A released one never changes.
type Kind string

// The kinds. docs/operating/status.md says what each means.
const (
	NoCluster           Kind = "no-cluster"
	QuorumLost          Kind = "quorum-lost"
	NoLeader            Kind = "no-leader"
	TooFewVoters        Kind = "too-few-voters"
	WantedVoters        Kind = "wanted-voters"
	MemberDown          Kind = "member-down"
	MemberUnreachable   Kind = "member-unreachable"
	DataLost            Kind = "data-lost"
	NotReady            Kind = "not-ready"
	CatchingUp          Kind = "catching-up"
	WritesRefused       Kind = "writes-refused"
	ClocksWrong         Kind = "clocks-wrong"
	Timing              Kind = "timing"
	Overloaded          Kind = "overloaded"
	DiskSpace           Kind = "disk-space"
	AuditFailing        Kind = "audit-failing"
	AuditMissing        Kind = "audit-missing"
	KeyringUnreadable   Kind = "keyring-unreadable"
	KeyringRefused      Kind = "keyring-refused"
	RotationStuck       Kind = "rotation-stuck"
	Diverged            Kind = "diverged"
	SettingsUnusable    Kind = "settings-unusable"
	DataUnusable        Kind = "data-unusable"
	CertificateUnusable Kind = "certificate-unusable"
	CertificateExpired  Kind = "certificate-expired"
	CertificateExpiring Kind = "certificate-expiring"
	APITokenExpiring    Kind = "api-token-expiring" //nolint:gosec // not a credential
	// Other is a warning of a node whose release has no kinds.
	Other Kind = "other"
)

// manual is the URL of the folder docs.
const manual = "https://github.com/keyquorum/keyquorum/blob/main/docs/"

// pages has the runbook of each kind.
var pages = map[Kind]string{
	NoCluster:           "runbooks/node-not-ready.md",
	QuorumLost:          "runbooks/quorum-lost.md",
	NoLeader:            "runbooks/no-leader.md",
	TooFewVoters:        "runbooks/node-down.md",
	WantedVoters:        "operating/members.md#voters-and-standbys",
	MemberDown:          "runbooks/node-down.md",
	MemberUnreachable:   "runbooks/node-down.md",
	DataLost:            "runbooks/disk-lost.md",
	NotReady:            "runbooks/node-not-ready.md",
	CatchingUp:          "runbooks/node-not-ready.md",
	WritesRefused:       "runbooks/writes-refused.md",
	ClocksWrong:         "runbooks/clocks-wrong.md",
	Timing:              "operating/regions.md#timing",
	Overloaded:          "runbooks/overloaded.md",
	DiskSpace:           "runbooks/disk-full.md",
	AuditFailing:        "runbooks/audit-incomplete.md",
	AuditMissing:        "runbooks/audit-incomplete.md",
	KeyringUnreadable:   "runbooks/keyring-unusable.md",
	KeyringRefused:      "runbooks/keyring-unusable.md",
	RotationStuck:       "runbooks/rotation-stuck.md",
	Diverged:            "runbooks/node-does-not-start.md#the-cluster-has-lost-writes",
	SettingsUnusable:    "runbooks/node-does-not-start.md",
	DataUnusable:        "runbooks/node-does-not-start.md",
	CertificateUnusable: "runbooks/certificate-expired.md",
	CertificateExpired:  "runbooks/certificate-expired.md",
	CertificateExpiring: "runbooks/certificate-expired.md",
	APITokenExpiring:    "runbooks/api-token-expired.md",
	Other:               "runbooks/README.md",
}

// blocking are the kinds with which a node may not start again.
var blocking = []Kind{KeyringUnreadable, KeyringRefused, CertificateUnusable, CertificateExpired, SettingsUnusable, DataUnusable}

// Runbook returns the URL of the page that says what to do. For a kind of a later release, that is the list of runbooks.
func (k Kind) Runbook() string { return manual + cmp.Or(pages[k], pages[Other]) }

// New returns a problem of this kind. A message of several lines, such as the errors of a program, becomes one line.
func (k Kind) New(message string) *v1.Problem {
	message = strings.ReplaceAll(message, "\n", "; ")
	return &v1.Problem{Kind: string(k), Message: message, Runbook: k.Runbook(), BlocksStart: slices.Contains(blocking, k)}
}

// Each returns a problem of this kind for each message that is not empty.
func (k Kind) Each(messages ...string) (problems []*v1.Problem) {
	for _, message := range messages {
		if message != "" {
			problems = append(problems, k.New(message))
		}
	}
	return problems
}

// Is reports whether p is of this kind.
func (k Kind) Is(p *v1.Problem) bool { return p.GetKind() == string(k) }
