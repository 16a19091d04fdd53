package stopped

import (
	"slices"

	"github.com/hashicorp/raft"

	"github.com/keyquorum/keyquorum/internal/datadir"
)

// maxInFlight is how many uncommitted command entries a leader has at most: see consensus.ProposerConfig.
const maxInFlight = 2

// logEnd describes the end of a log.
type logEnd struct {
	committed  uint64
	last, term uint64
}

// findEnd finds the last entry that is known to be committed. The snapshot and the saved commit index say so directly.
// As older versions save none, the log counts as evidence too:
//
//   - A leader appends a command entry only when all but maxInFlight-1 of its earlier ones are committed.
//   - Nobody can overwrite the log of the only voter.
func findEnd(dir *datadir.ReadOnly, snapshot *raft.SnapshotMeta) (logEnd, error) {
	saved, err := dir.CommitIndex()
	if err != nil {
		return logEnd{}, err
	}
	last, err := dir.Store().LastIndex()
	if err != nil {
		return logEnd{}, err
	}
	end := logEnd{committed: max(snapshot.Index, min(saved, last)), last: max(snapshot.Index, last), term: snapshot.Term}
	members := snapshot.Configuration
	var inFlight []uint64
	for index := snapshot.Index + 1; index <= last; index++ {
		var l raft.Log
		if err := dir.Store().GetLog(index, &l); err != nil {
			return logEnd{}, err
		}
		if l.Term != end.term {
			end.term, inFlight = l.Term, nil
		}
		if l.Type == raft.LogConfiguration {
			members = raft.DecodeConfiguration(l.Data)
		}
		if l.Type == raft.LogCommand {
			inFlight = append(inFlight, index)
		}
		if len(inFlight) > maxInFlight {
			end.committed, inFlight = max(end.committed, inFlight[0]), inFlight[1:]
		}
	}
	if onlyVoter(members, dir.ID()) {
		end.committed = end.last
	}
	return end, nil
}

func onlyVoter(members raft.Configuration, id string) bool {
	voters := slices.DeleteFunc(members.Clone().Servers, func(s raft.Server) bool { return s.Suffrage != raft.Voter })
	return len(voters) == 1 && string(voters[0].ID) == id
}
