package admin

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	"github.com/keyquorum/keyquorum/internal/secret"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// APIToken has the commands for API tokens.
type APIToken struct {
	Show   apiTokensCommand      `cmd:"" name:" " default:"withargs" hidden:""`
	Create apiTokenCreateCommand `cmd:"" example:"api-token create --role issuer,verifier --ttl 90d --name shop" help:"Create an API token, and print it. It is never shown again. Whoever has it can do what its roles allow."`
	Revoke apiTokenRevokeCommand `cmd:"" example:"api-token revoke 7k2mvq4hzt5wbxca" help:"Revoke an API token. Once the command has succeeded, no node accepts it."`
}

type apiTokenCreateCommand struct {
	Role []string      `required:"" percall:"" oneof:"verifier,issuer,refresher,revoker,viewer,operator,auditor" placeholder:"ROLE" help:"Its roles, comma-separated: verifier, issuer, refresher, revoker, viewer, operator, auditor."`
	TTL  time.Duration `name:"ttl" required:"" percall:"" min:"1s" never:"" placeholder:"90d" help:"How long it is valid. Write \"never\" for a token that does not expire."`
	Name string        `percall:"" placeholder:"NAME" help:"A name that reminds you what it is for."`

	User       []string       `percall:"" sep:"none" placeholder:"USER" help:"Limit it to this user. Can be repeated."`
	UserPrefix []string       `percall:"" sep:"none" placeholder:"TEXT" help:"Limit it to users whose names begin with this text. Can be repeated."`
	Audience   []string       `percall:"" sep:"none" placeholder:"NAME" help:"Let it issue tokens only for this audience. Can be repeated."`
	MaxTTL     *time.Duration `name:"max-ttl" percall:"" min:"1s" placeholder:"15m" help:"The longest lifetime of the tokens that it issues."`
	MaxSession *time.Duration `percall:"" min:"1s" placeholder:"30d" help:"The longest session with a refresh token that it may start. If you set --max-ttl but not this, it cannot issue refresh tokens."`

	cli.Cluster
}

func (c *apiTokenCreateCommand) Run(ctx context.Context, s *cli.Session) error {
	if !slices.Contains(c.Role, "issuer") && !slices.Contains(c.Role, "operator") {
		s.Ignored("without the role issuer", "max-session")
		if !slices.Contains(c.Role, "refresher") {
			s.Ignored("without the role issuer or refresher", "audience", "max-ttl")
		}
	}
	for flag, names := range map[string][]string{"user": c.User, "user-prefix": c.UserPrefix, "audience": c.Audience} {
		if strings.Contains(strings.Join(names, ""), "*") {
			s.Warnf("--%s: * is not a wildcard: it matches only itself", flag)
		}
	}
	req := &v1.CreateAPITokenRequest{Name: c.Name, NeverExpires: c.TTL == 0}
	if c.TTL != 0 {
		req.Ttl = durationpb.New(c.TTL)
	}
	if len(c.User)+len(c.UserPrefix)+len(c.Audience) > 0 || c.MaxTTL != nil || c.MaxSession != nil {
		req.Limits = &v1.APIToken_Limits{
			Users: c.User, UserPrefixes: c.UserPrefix, Audiences: c.Audience,
			MaxTtl: cli.WireDuration(c.MaxTTL), MaxSession: cli.WireDuration(c.MaxSession),
		}
	}
	for _, name := range c.Role {
		req.Roles = append(req.Roles, v1.APIToken_Role(v1.APIToken_Role_value[strings.ToUpper(name)]))
	}
	res, err := c.Client.CreateAPIToken(ctx, req)
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("%s\n", res.GetToken())
		s.Err.Printf("API token %s: keep it, it is not shown again.\n", res.GetId())
	})
}

type apiTokensCommand struct{ cli.Cluster }

func (c *apiTokensCommand) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.ListAPITokens(ctx)
	return cli.List(s, res.GetTokens(), err, func(out *cli.Printer) { PrintAPITokens(out, res.GetTokens()) })
}

// PrintAPITokens prints a table of API tokens.
func PrintAPITokens(out *cli.Printer, tokens []*v1.APIToken) {
	var rows [][]string
	for _, t := range tokens {
		var roles []string
		for _, r := range t.GetRoles() {
			roles = append(roles, strings.ToLower(r.String()))
		}
		rows = append(rows, []string{
			t.GetId(), t.GetName(), strings.Join(roles, ","), cli.Stamp(t.GetExpiresAt()), limitsOf(t.GetLimits()),
		})
	}
	out.Table([]string{"ID", "NAME", "ROLES", "EXPIRES", "LIMITS"}, rows)
}

// limitsOf returns an API token's limits as the flags that set them.
func limitsOf(l *v1.APIToken_Limits) string {
	var all []string
	add := func(flag string, values ...string) {
		for _, value := range values {
			all = append(all, "--"+flag+" "+cli.Exact(value))
		}
	}
	add("user", l.GetUsers()...)
	add("user-prefix", l.GetUserPrefixes()...)
	add("audience", l.GetAudiences()...)
	if l.GetMaxTtl() != nil {
		add("max-ttl", cli.FormatDuration(l.GetMaxTtl()))
	}
	if l.GetMaxSession() != nil {
		add("max-session", cli.FormatDuration(l.GetMaxSession()))
	}
	return strings.Join(all, " ")
}

type apiTokenRevokeCommand struct {
	ID      string `arg:"" help:"The API token's id, which is the part between kq_ and the next _. The whole token works too."`
	AndMade bool   `percall:"" help:"Also revoke the API tokens that were created with it, directly or through other API tokens."`

	cli.Cluster
}

func (c *apiTokenRevokeCommand) Run(ctx context.Context, s *cli.Session) error {
	c.ID = secret.Unwrap(c.ID)
	if id, _, whole := identity.ParseAPIToken(c.ID); whole {
		c.ID = id
	}
	res, err := c.revoke(ctx)
	return s.Answer(res, err, func(out *cli.Printer) {
		out.Printf("Revoked API token %s.\n", c.ID)
		if res.GetFinality() == nil { // see revoke
			out.Printf("The first answer was lost, so a node that is behind may accept it for some more seconds.\n")
		}
		if len(res.GetMade()) == 0 {
			return
		}
		if c.AndMade {
			out.Printf("\nAlso revoked, because they were created with it:\n")
		} else {
			out.Printf("\nThese were created with it, and are still valid:\n")
		}
		PrintAPITokens(out, res.GetMade())
	})
}

// revoke asks again if the answer is lost. If the command itself authenticates with the token, the cluster refuses it once it is revoked.
func (c *apiTokenRevokeCommand) revoke(ctx context.Context) (*v1.RevokeAPITokenResponse, error) {
	try := func() (*v1.RevokeAPITokenResponse, error) {
		return c.Client.RevokeAPIToken(ctx, &v1.RevokeAPITokenRequest{Id: c.ID, AndMade: c.AndMade})
	}
	res, first := try()
	if !errors.Is(first, rpcclient.ErrOutcomeUnknown) {
		return res, first
	}
	waiting, cancel := context.WithTimeout(ctx, c.Wait())
	defer cancel()
	res, err := cli.Persist(waiting, try)
	if errors.Is(err, rpcclient.ErrUnauthenticated) && c.APITokenID() == c.ID {
		return &v1.RevokeAPITokenResponse{}, nil
	}
	if err != nil && !cli.IsAny(err, rpcclient.ErrNotFound, rpcclient.ErrUnauthenticated) {
		return nil, first // a later failure does not say whether the first attempt was carried out
	}
	return res, err
}
