package oldcli

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type oldCluster struct {
	Init               oldInit      `cmd:"" example:"init mode=strict --wait 60s"`
	Status             oldStatus    `cmd:"" example:"status"`
	Members            oldMembers   `cmd:"" example:"status"`
	Remove             admin.Remove `cmd:"" example:"remove n3"`
	TransferLeadership oldTransfer  `cmd:"" example:"cluster transfer-leadership n2"`

	Settings struct {
		Get oldGetSettings `cmd:"" example:"settings"`
		Set oldSetSettings `cmd:"" example:"settings mode=strict"`
	} `cmd:"" example:"settings"`
}

// oldSettings has the cluster's settings as flags.
type oldSettings struct {
	Mode, Issuer, LeaderRegion, WantedVoters, AuditIssued *string `percall:"" placeholder:"VALUE"`
	DefaultTTL, MinTTL, MaxTTL, ForgetAfter, MaxStaleness *string `percall:"" placeholder:"DURATION"`
	MaxRetiringKeys                                       *string `percall:"" hidden:""`

	args admin.SettingsArgs
}

func (c *oldSettings) Check() (faults []string) {
	flags := map[string]*string{
		"mode": c.Mode, "issuer": c.Issuer, "leader-region": c.LeaderRegion, "wanted-voters": c.WantedVoters,
		"audit-issued": c.AuditIssued, "default-ttl": c.DefaultTTL, "min-ttl": c.MinTTL, "max-ttl": c.MaxTTL,
		"forget-after": c.ForgetAfter, "max-staleness": c.MaxStaleness,
	}
	for _, name := range slices.Sorted(maps.Keys(flags)) {
		if value := flags[name]; value != nil {
			c.args.Settings = append(c.args.Settings, name+"="+*value)
		}
	}
	for _, fault := range c.args.Check() {
		faults = append(faults, "--"+fault)
	}
	if c.MaxRetiringKeys != nil {
		faults = append(faults, "--max-retiring-keys: "+oldapi.NoRetiringKeys)
	}
	return faults
}

type oldGetSettings struct{ cli.Cluster }

func (c *oldGetSettings) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.GetSettings(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { out.Fields(admin.SettingsOf(res.GetSettings())) })
}

type oldSetSettings struct {
	oldSettings
	cli.Cluster
}

func (c *oldSetSettings) Run(ctx context.Context, s *cli.Session) error {
	if len(c.args.Settings) == 0 {
		return cli.Usagef("name a setting to change, such as --mode strict")
	}
	res, err := c.Client.UpdateSettings(ctx, &v1.UpdateSettingsRequest{Settings: &c.args.Given})
	return s.Answer(res, err, func(out *cli.Printer) { out.Fields(admin.SettingsOf(res.GetSettings())) })
}

type oldInit struct {
	Wait       time.Duration `percall:"" min:"0s" placeholder:"30s" help:"Wait up to this long for the nodes."`
	NoAPIToken bool          `name:"no-api-token" percall:"" help:"Do not create an operator's API token."`
	oldSettings
	cli.Cluster
}

func (c *oldInit) Run(ctx context.Context, s *cli.Session) error {
	first, err := c.One(c.Addr[0], c.Cluster.Wait())
	if err != nil {
		return err
	}
	defer first.Close()
	waiting, stop := context.WithTimeout(ctx, c.Wait)
	defer stop()
	res, err := cli.Persist(waiting, func() (*v1.InitResponse, error) { return first.Init(ctx, &v1.InitRequest{Settings: &c.args.Given}) })
	if err != nil {
		return err
	}
	if err := c.report(ctx, s, first, res); err != nil || c.Wait == 0 {
		return err
	}
	return admin.AwaitNodes(ctx, waiting, &c.Cluster)
}

// report prints the result, with an operator's API token if the cluster is new. Init used to return that token.
func (c *oldInit) report(ctx context.Context, s *cli.Session, node *rpcclient.Client, res *v1.InitResponse) error {
	answer := struct {
		ClusterID      string `json:"clusterId"`
		AlreadyFounded bool   `json:"alreadyFounded"`
		OperatorToken  string `json:"operatorToken"`
	}{ClusterID: res.GetClusterId(), AlreadyFounded: res.GetAlreadyFounded()}
	if !answer.AlreadyFounded && !c.NoAPIToken && c.TLSCA != "" {
		created, err := node.CreateAPIToken(ctx, &v1.CreateAPITokenRequest{
			Name: "first operator", Roles: []v1.APIToken_Role{v1.APIToken_OPERATOR}, NeverExpires: true,
		})
		if err != nil {
			s.Warnf(`no API token: %s; use "keyquorum api-token create"`, err.Error())
		}
		answer.OperatorToken = created.GetToken()
	}
	return s.Answer(answer, nil, func(out *cli.Printer) {
		admin.PrintFounded(out, res)
		if answer.OperatorToken != "" {
			out.Printf("The first operator's API token, which is not shown again:\n%s\n", answer.OperatorToken)
		}
	})
}

// oldStatus succeeds whenever a node responds, unlike status.
type oldStatus struct{ cli.Cluster }

func (c *oldStatus) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Status(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { admin.PrintAsSeenBy(ctx, out, &c.Cluster, res) })
}

type oldMembers struct{ cli.Cluster }

func (c *oldMembers) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Members(ctx)
	return s.Answer(res, err, func(out *cli.Printer) {
		var rows [][]string
		for _, m := range res.GetMembers() {
			rows = append(rows, []string{
				m.GetName(), admin.RoleName(m, res.GetLeaderId()), m.GetRegion(), m.GetVersion(),
				m.GetRpcAddress(), m.GetRaftAddress(), m.GetNodeId(),
			})
		}
		out.Table([]string{"NAME", "ROLE", "REGION", "VERSION", "ADDRESS", "RAFT", "ID"}, rows)
	})
}

type oldTransfer struct {
	Node string `arg:"" optional:"" help:"The voter that should lead. Default: any other."`
	cli.Cluster
}

func (c *oldTransfer) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.TransferLeadership(ctx, &v1.TransferLeadershipRequest{Node: c.Node})
	return s.Answer(res, err, func(out *cli.Printer) {
		known, _ := c.Client.Members(ctx) // without a response, the id will do
		out.Printf("leader: %s\n", cmp.Or(admin.NameOf(known.GetMembers(), res.GetLeaderId()), "none yet"))
	})
}
