package freshness

import "time"

// Restarts shortens a restarted node's wait for the leases that it granted before it crashed. Those leases expired when
// its state became stale, and the leader can tell when that was from the node's last request for a tick.
type Restarts interface {
	// LastHeard is Ticks.LastHeard.
	LastHeard(member string) (at time.Duration, ok bool)
	// LimitEarlierRun is told that the leases of this node's earlier runs end within left, which can be negative.
	LimitEarlierRun(left time.Duration)
}

// silence returns for how long a member has not asked for a tick; 0 if that is unknown. It holds only if this node then
// commits a tick in the same term: otherwise the member can have asked another leader.
func (s *Service) silence(member string) time.Duration {
	if s.Restarts == nil {
		return 0
	}
	now := s.Ticks.cfg.Mono()
	heard, ok := s.Restarts.LastHeard(member)
	if !ok {
		return 0
	}
	return max(0, now-heard)
}

// wasSilent takes the leader's report of this node's silence. What remains of the time for which a revocation waits for
// a silent node is counted by this node's clock.
func (s *Service) wasSilent(silence time.Duration) {
	if s.Restarts != nil {
		bound := s.FSM.View().Settings().MaxStaleness
		s.Restarts.LimitEarlierRun(bound + bound/4 - silence)
	}
}
