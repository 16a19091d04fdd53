package rpc

import (
	"github.com/keyquorum/keyquorum/fsm"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// MemberMessage returns the message for a member, without its role and whether it leads.
func MemberMessage(m fsm.Member) *v1.Member {
	return &v1.Member{
		NodeId: m.ID, Name: m.Name, Region: m.Region, RpcAddress: m.RPCAddress, RaftAddress: m.RaftAddress,
		Version: m.Version, Format: uint32(m.Format), Replica: m.Replica,
	}
}

// MemberRecord returns the member in a message.
func MemberRecord(m *v1.Member) fsm.Member {
	return fsm.Member{
		ID: m.GetNodeId(), Name: m.GetName(), Region: m.GetRegion(), RPCAddress: m.GetRpcAddress(),
		RaftAddress: m.GetRaftAddress(), Version: m.GetVersion(), Format: int(m.GetFormat()), Replica: m.GetReplica(),
	}
}
