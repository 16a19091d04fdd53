// Package tokens has the commands for users' tokens and sessions. They make the calls that an application makes.
package tokens

import (
	"context"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// Issue issues a token, with or without a refresh token.
type Issue struct {
	User     string         `arg:"" help:"The name of the user. Your application has checked the password."`
	Session  string         `percall:"" placeholder:"ID" help:"An id for the session (sid), such as the name of a device. Each session can be revoked on its own. Default: the user's unnamed session."`
	TTL      *time.Duration `name:"ttl" placeholder:"15m" help:"How long the token is valid. Default: as in the cluster's settings."`
	Audience []string       `sep:"none" placeholder:"NAME" help:"The service that the token is for (aud). Can be repeated."`
	Claims   string         `percall:"" placeholder:"JSON" help:"Claims of your own: a JSON object, @FILE, or - for stdin."`
	Label    *string        `percall:"" placeholder:"TEXT" help:"Describes the session in lists, such as \"Firefox on Linux\". It is cut to 256 bytes, and control characters become spaces."`

	Refresh bool           `percall:"" help:"Also print a refresh token, on a second line. An existing session with the same id is replaced. Without --session, the session gets a random id."`
	Idle    *time.Duration `percall:"" min:"1s" placeholder:"7d" help:"With --refresh: end the session this long after its last refresh. Default: no such limit."`
	Max     *time.Duration `percall:"" min:"1s" placeholder:"30d" help:"With --refresh: end the session this long after the login. Default: the cluster's setting max-session."`
	DPoPJKT *string        `name:"dpop-jkt" percall:"" nonempty:"" dashed:"" placeholder:"THUMBPRINT" help:"With --refresh: bind the session to the key with this JWK SHA-256 thumbprint, in base64url. It then refreshes only with a DPoP proof by that key."`

	cli.Cluster
}

func (c *Issue) Check() (faults []string) {
	if !c.Refresh && (c.Idle != nil || c.Max != nil) {
		faults = append(faults, "--idle and --max: apply only to a session with a refresh token: add --refresh, or use --ttl")
	}
	if !c.Refresh && c.DPoPJKT != nil {
		faults = append(faults, "--dpop-jkt: applies only to a session with a refresh token: add --refresh")
	}
	return faults
}

func (c *Issue) Run(ctx context.Context, s *cli.Session) error {
	claims, err := readClaims(ctx, s, c.Claims)
	if err != nil {
		return err
	}
	if c.Label != nil {
		*c.Label = rpcclient.Label(*c.Label)
	}
	if c.Refresh {
		return c.login(ctx, s, claims)
	}
	res, err := c.Client.Issue(ctx, &v1.IssueRequest{
		User: c.User, Session: c.Session, Audience: c.Audience, Claims: claims, Ttl: cli.WireDuration(c.TTL),
		Label: c.Label,
	})
	for _, warning := range res.GetWarnings() {
		s.Warnf("%s", warning)
	}
	return s.Answer(res, err, func(out *cli.Printer) { out.Printf("%s\n", res.GetToken()) })
}

func (c *Issue) login(ctx context.Context, s *cli.Session, claims *structpb.Struct) error {
	res, err := c.Client.Login(ctx, &v1.LoginRequest{
		User: c.User, Session: c.Session, Audience: c.Audience, Claims: claims, Ttl: cli.WireDuration(c.TTL),
		Label: c.Label, Idle: cli.WireDuration(c.Idle), Max: cli.WireDuration(c.Max), DpopJkt: c.DPoPJKT,
	})
	for _, warning := range res.GetWarnings() {
		s.Warnf("%s", warning)
	}
	return s.Answer(res, err, func(out *cli.Printer) { out.Printf("%s\n%s\n", res.GetToken(), res.GetRefreshToken()) })
}

// readClaims returns the claims for a value of --claims; nil if it is empty.
func readClaims(ctx context.Context, s *cli.Session, value string) (claims *structpb.Struct, err error) {
	text := []byte(value)
	if path, named := strings.CutPrefix(value, "@"); named || value == "-" {
		text, err = s.Read(ctx, "--claims", path)
	}
	if err != nil || value == "" {
		return nil, err
	}
	if claims, err = rpcclient.ParseClaims(text); err != nil {
		return nil, cli.Usagef("--claims: %s", cli.Plain(err))
	}
	return claims, nil
}
