package recovery

import (
	"net/http"
	"strings"
	"sync/atomic"

	"github.com/keyquorum/keyquorum/fsm"
)

const (
	clusterHeader = "Keyquorum-Cluster"
	// maxAnnounced limits the predecessors in the header to the newest ones.
	maxAnnounced = 16
)

// Announce names the node's cluster and its predecessors in each response, so that clients can follow a recovery.
func Announce(state *fsm.FSM, next http.Handler) http.Handler {
	var header atomic.Pointer[[]string] // a process never changes its cluster
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if view := state.View(); header.Load() == nil && view.Founded() {
			old := view.Predecessors()
			ids := append([]string{view.ClusterID()}, old[max(0, len(old)-maxAnnounced):]...)
			header.Store(&[]string{strings.Join(ids, ",")})
		}
		if value := header.Load(); value != nil {
			w.Header()[clusterHeader] = *value
		}
		next.ServeHTTP(w, r)
	})
}
