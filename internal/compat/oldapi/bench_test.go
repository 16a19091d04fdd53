package oldapi

import (
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
	"github.com/keyquorum/keyquorum/rpc/jsoncodec"
)

// BenchmarkOrdinaryRequests measures what the aliases cost callers that do not use them.
func BenchmarkOrdinaryRequests(b *testing.B) {
	req := &v1.IssueRequest{User: "ada", Session: "phone", Ttl: &durationpb.Duration{Seconds: 900}}
	body, _ := proto.Marshal(req)
	res := &v1.VerifyResponse{Valid: true, User: new("ada"), IssuedAt: timestamppb.Now(), ExpiresAt: timestamppb.Now()}
	buffer := make([]byte, 0, 512)
	for name, step := range map[string]func(){
		"issue/decode":    func() { _ = proto.Unmarshal(body, req) },
		"issue/check":     func() { _ = CheckBinary(body, req) },
		"verdict/plain":   func() { _, _ = jsoncodec.Append(buffer, res) },
		"verdict/subject": func() { _, _ = AppendJSON(buffer, res) },
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				step()
			}
		})
	}
}
