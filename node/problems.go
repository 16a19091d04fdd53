package node

import (
	"fmt"
	"slices"

	"github.com/keyquorum/keyquorum/internal/problem"
	"github.com/keyquorum/keyquorum/node/auditing"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// problems returns all that this node knows to be wrong, apart from why it is not ready or refuses writes.
func (n *Node) problems() []*v1.Problem {
	all := n.ownProblems()
	_, transient := n.cfg.Audit.(*auditing.Memory) // it begins without the records of the state that it is given
	if missing := n.trail.Health().Missing; missing > 0 && !transient {
		all = append(all, problem.AuditMissing.New(fmt.Sprintf(
			"%d audit records are missing here, and are copied from the other members: if the number does not fall, see this node's log", missing)))
	}
	for _, s := range n.reach.Silences() {
		p := problem.MemberUnreachable.New(fmt.Sprintf("cannot reach %s (%s): %v", s.Name, s.Ports, s.Err))
		p.About = s.Name
		all = append(all, p)
	}
	return all
}

// ownProblems returns the conditions that need attention before they cause an outage. Each says what to do. It leaves out those that
// the restart of any member causes, as an alert counts these.
func (n *Node) ownProblems() []*v1.Problem {
	return slices.Concat(
		n.startProblems(),
		problem.Diverged.Each(n.divergence.Dispute()),
		problem.RotationStuck.Each(n.watcher.Stalled()),
		problem.DiskSpace.Each(n.space.Warnings()...),
		problem.AuditFailing.Each(n.trail.Warnings()...),
		problem.CertificateExpiring.Each(abridged(n.certificateWarnings(), "certificates")...),
		problem.APITokenExpiring.Each(abridged(n.apiTokenWarnings(), "API tokens")...),
		problem.Overloaded.Each(n.overload.Warnings()...),
		problem.CatchingUp.Each(n.catchUpWarnings()...),
	)
}

// warnings returns the messages of ownProblems.
func (n *Node) warnings() (messages []string) {
	for _, p := range n.ownProblems() {
		messages = append(messages, p.GetMessage())
	}
	return messages
}

// Machine knows what a node's next start would find.
type Machine interface {
	// NextStart must not block.
	NextStart() NextStart
}

// NextStart is what a node's next start would find. The zero value says that nothing has changed.
type NextStart struct {
	// Settings and Data say why it would refuse the settings, or the data directory.
	Settings, Data error
	// NewKeyring and NewCerts are set if it gets valid ones by other settings, so that it does not need those in use.
	NewKeyring, NewCerts bool
}

// startProblems returns the problems with the files that a start needs.
func (n *Node) startProblems() []*v1.Problem {
	var next NextStart
	if n.cfg.Machine != nil {
		next = n.cfg.Machine.NextStart()
	}
	keyring, certificates := n.keyringProblems(), n.certificateProblems()
	for _, p := range keyring {
		p.BlocksStart = !next.NewKeyring
	}
	for _, p := range certificates {
		p.BlocksStart = !next.NewCerts
	}
	all := slices.Concat(keyring, certificates)
	if next.Settings != nil {
		all = append(all, problem.SettingsUnusable.New("the settings file has changed, and a start would not work: "+next.Settings.Error()))
	}
	if next.Data != nil {
		all = append(all, problem.DataUnusable.New(next.Data.Error()))
	}
	return all
}

func (n *Node) keyringProblems() []*v1.Problem {
	switch err := n.watcher.Fault(); {
	case err == nil:
		return nil
	case n.watcher.Reachable():
		return problem.KeyringRefused.Each(fmt.Sprintf("the changed keyring is refused, and the earlier one stays in use: %v", err))
	default:
		return problem.KeyringUnreadable.Each(fmt.Sprintf("the keyring cannot be read, and the one in memory stays in use: %v", err))
	}
}

func (n *Node) certificateProblems() []*v1.Problem {
	if n.cfg.Certs == nil {
		return nil
	}
	if err := n.cfg.Certs.Expired(); err != nil {
		return problem.CertificateExpired.Each(err.Error())
	}
	if err := n.cfg.Certs.Fault(); err != nil {
		return problem.CertificateUnusable.Each(fmt.Sprintf("the certificate files are refused, and the earlier certificates stay in use: %v", err))
	}
	return nil
}
