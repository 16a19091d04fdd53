package tokens

import (
	"cmp"
	"context"
	"net/http"
	"strings"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/secret"
	"github.com/keyquorum/keyquorum/internal/token"
	"github.com/keyquorum/keyquorum/rpc"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Verify asks a node whether a token is valid.
type Verify struct {
	Token       string `arg:"" default:"-" help:"The token. Leave it out to read it from stdin, which is safer: other users of this machine can see arguments."`
	Audience    string `placeholder:"NAME" help:"The service that is verifying the token. Required if the token was issued for an audience (aud)."`
	Consistency string `percall:"" oneof:"bounded,linearizable,stale-ok" placeholder:"LEVEL" help:"How old the node's state can be: bounded (at most max-staleness), linearizable (up to date) or stale-ok (any age). Default: bounded."`

	cli.Cluster

	OmitClaims bool `kong:"-"`
}

var levels = map[string]v1.VerifyRequest_Consistency{
	"bounded": v1.VerifyRequest_BOUNDED, "linearizable": v1.VerifyRequest_LINEARIZABLE, "stale-ok": v1.VerifyRequest_STALE_OK,
}

func (c *Verify) Run(ctx context.Context, s *cli.Session) error {
	raw, err := readToken(ctx, s, "TOKEN", c.Token)
	if err != nil {
		return err
	}
	if words := strings.Fields(raw); len(words) == 2 && token.IsRefresh(secret.Unwrap(words[1])) {
		raw = secret.Unwrap(words[0]) // the output of refresh, or of issue --refresh
	}
	if token.IsRefresh(raw) {
		s.Warnf(`TOKEN: is a refresh token: "keyquorum refresh" exchanges it for an access token`)
	}
	ctx, call := connect.NewClientContext(ctx)
	res, err := c.Client.Verify(ctx, &v1.VerifyRequest{
		Token: raw, Audience: c.Audience, Consistency: levels[c.Consistency], OmitClaims: c.OmitClaims,
	})
	claims := ""
	if err == nil && res.GetClaims() != nil {
		claims, err = cli.JSON(res.GetClaims())
	}
	return s.Verdict(res.GetValid(), res, err, func(out *cli.Printer) { printVerdict(out, res, claims, call.ResponseHeader()) })
}

func printVerdict(out *cli.Printer, res *v1.VerifyResponse, claims string, header http.Header) {
	if res.GetValid() {
		out.Printf("%s\n", out.Paint(cli.Green, "valid"))
	} else {
		out.Printf("%s: %s (%s)\n", out.Paint(cli.Red, "invalid"), res.GetReason().String(),
			cmp.Or(reasons[res.GetReason()], "a reason that this version does not know"))
	}
	binding := ""
	if res.GetBound() {
		binding = "bound"
	}
	out.Fields(cli.Fields{
		{"user", res.GetUser()},
		{"session", res.GetSession()},
		{"logged in", cli.Stamp(res.GetLoggedInAt())},
		{"binding", binding},
		{"key", res.GetKeyId()},
		{"issued", cli.Stamp(res.GetIssuedAt())},
		{"expires", cli.Stamp(res.GetExpiresAt())},
		{"claims", claims},
		{"revision", header.Get(rpc.RevisionHeader)},
		{"staleness", header.Get(rpc.StalenessHeader)},
		{"node", header.Get(rpc.NodeHeader)},
	})
}

// reasons explains why a token is invalid.
var reasons = map[v1.VerifyResponse_Reason]string{
	v1.VerifyResponse_MALFORMED:         "not a Keyquorum token, or damaged",
	v1.VerifyResponse_EXPIRED:           "expired",
	v1.VerifyResponse_KEY_NOT_FOUND:     "its session has ended, or its key was replaced or never existed",
	v1.VerifyResponse_SIGNATURE_INVALID: "not signed with the key that it names",
	v1.VerifyResponse_NOT_YET_VALID:     "not valid yet",
	v1.VerifyResponse_ISSUER_MISMATCH:   "issued by another cluster",
	v1.VerifyResponse_AUDIENCE_MISMATCH: "its audience does not match --audience",
}
