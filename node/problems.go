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
	// StartProblems is given the problems with the keyring and the certificates that are in use, which it may change. It returns
	// them with its own, and must not block.
	StartProblems(keyring, certificates []*v1.Problem) []*v1.Problem
}

func (n *Node) startProblems() []*v1.Problem {
	if n.cfg.Machine == nil {
		return append(n.keyringProblems(), n.certificateProblems()...)
	}
	return n.cfg.Machine.StartProblems(n.keyringProblems(), n.certificateProblems())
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
