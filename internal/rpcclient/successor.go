package rpcclient

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
)

// clusterHeader has the id of a node's cluster, and then those of the clusters that it was recovered from.
const clusterHeader = "Keyquorum-Cluster"

var errSuperseded = fmt.Errorf("%w, which were recovered from a backup", errOtherCluster)

// succession moves a client to a cluster that was recovered from its own, and from then on discards all responses of
// the old one: its nodes know nothing of later revocations.
type succession struct {
	next   http.RoundTripper
	client *Client

	mu sync.Mutex // held to change lineage
	// lineage is nil unless the client's cluster has predecessors.
	lineage atomic.Pointer[lineage]
}

type lineage struct {
	header       string
	predecessors []string
}

// RoundTrip implements http.RoundTripper.
func (s *succession) RoundTrip(r *http.Request) (*http.Response, error) {
	res, err := s.next.RoundTrip(r)
	if err == nil && !s.accept(res) {
		return nil, errors.Join(errSuperseded, res.Body.Close())
	}
	return res, err
}

func (s *succession) accept(res *http.Response) bool {
	header := res.Header.Get(clusterHeader)
	id, predecessors, recovered := strings.Cut(header, ",")
	switch known := s.lineage.Load(); {
	case known == nil:
	case header == known.header:
		return true
	case header == "": // a proxy's error, a node that has yet to join, or a version too old for a recovered cluster
		return res.StatusCode != http.StatusOK
	case slices.Contains(known.predecessors, id):
		return false
	}
	if recovered {
		s.follow(id, &lineage{header, strings.Split(predecessors, ",")})
	}
	return true
}

// follow makes a recovered cluster the client's own, unless the two are unrelated.
func (s *succession) follow(id string, l *lineage) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if own := s.client.clusterID.Load(); own == nil || *own == id || slices.Contains(l.predecessors, *own) {
		s.client.clusterID.Store(&id)
		s.lineage.Store(l)
		s.client.lookUpSoon()
	}
}
