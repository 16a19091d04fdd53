package main

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	"github.com/keyquorum/keyquorum/internal/rpcclient"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

type legacyCluster struct {
	Init               legacyInit     `cmd:"" example:"init mode=strict --wait 60s"`
	Status             legacyStatus   `cmd:"" example:"status"`
	Members            legacyMembers  `cmd:"" example:"status"`
	Remove             removeCommand  `cmd:"" example:"remove n3"`
	TransferLeadership legacyTransfer `cmd:"" example:"cluster transfer-leadership n2"`

	Settings struct {
		Get legacyGetSettings `cmd:"" example:"settings"`
		Set legacySetSettings `cmd:"" example:"settings mode=strict"`
	} `cmd:"" example:"settings"`
}

// legacySettings has the cluster's settings as flags.
type legacySettings struct {
	Mode, Issuer, LeaderRegion, WantedVoters, AuditIssued *string `percall:"" placeholder:"VALUE"`
	DefaultTTL, MinTTL, MaxTTL, ForgetAfter, MaxStaleness *string `percall:"" placeholder:"DURATION"`
	MaxRetiringKeys                                       *string `percall:"" hidden:""`

	args settingsArgs
}

func (c *legacySettings) Check() (faults []string) {
	for _, flag := range []struct {
		name  string
		value *string
	}{
		{"mode", c.Mode},
		{"issuer", c.Issuer},
		{"leader-region", c.LeaderRegion},
		{"wanted-voters", c.WantedVoters},
		{"audit-issued", c.AuditIssued},
		{"default-ttl", c.DefaultTTL},
		{"min-ttl", c.MinTTL},
		{"max-ttl", c.MaxTTL},
		{"forget-after", c.ForgetAfter},
		{"max-staleness", c.MaxStaleness},
	} {
		if flag.value != nil {
			c.args.Settings = append(c.args.Settings, flag.name+"="+*flag.value)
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

type legacyGetSettings struct{ cli.Cluster }

func (c *legacyGetSettings) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.GetSettings(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { out.Fields(settingsOf(res.GetSettings())) })
}

type legacySetSettings struct {
	legacySettings
	cli.Cluster
}

func (c *legacySetSettings) Run(ctx context.Context, s *cli.Session) error {
	if len(c.args.Settings) == 0 {
		return cli.Usagef("name a setting to change, such as --mode strict")
	}
	res, err := c.Client.UpdateSettings(ctx, &v1.UpdateSettingsRequest{Settings: &c.args.given})
	return s.Answer(res, err, func(out *cli.Printer) { out.Fields(settingsOf(res.GetSettings())) })
}

type legacyInit struct {
	Wait       time.Duration `percall:"" min:"0s" placeholder:"30s" help:"Wait up to this long for the nodes."`
	NoAPIToken bool          `name:"no-api-token" percall:"" help:"Do not create an operator's API token."`
	legacySettings
	cli.Cluster
}

func (c *legacyInit) Run(ctx context.Context, s *cli.Session) error {
	first, err := c.One(c.Addr[0], c.Cluster.Wait())
	if err != nil {
		return err
	}
	defer first.Close()
	waiting, stop := context.WithTimeout(ctx, c.Wait)
	defer stop()
	var res *v1.InitResponse
	if err := persist(waiting, func() (err error) {
		res, err = first.Init(ctx, &v1.InitRequest{Settings: &c.args.given})
		return err
	}); err != nil {
		return err
	}
	if err := c.report(ctx, s, first, res); err != nil || c.Wait == 0 {
		return err
	}
	for _, address := range c.Addr {
		if err := (&initCommand{Cluster: c.Cluster}).await(ctx, waiting, address); err != nil {
			return fmt.Errorf("%s: %w", address, err)
		}
	}
	return nil
}

// report prints the result, with an operator's API token if the cluster is new. Init used to return that token.
func (c *legacyInit) report(ctx context.Context, s *cli.Session, node *rpcclient.Client, res *v1.InitResponse) error {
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
		if answer.AlreadyFounded {
			out.Printf("The node is in cluster %s already.\n", answer.ClusterID)
			return
		}
		out.Printf("Founded cluster %s.\n", answer.ClusterID)
		if answer.OperatorToken != "" {
			out.Printf("The first operator's API token, which is not shown again:\n%s\n", answer.OperatorToken)
		}
	})
}

// legacyStatus succeeds whenever a node responds, unlike status.
type legacyStatus struct{ cli.Cluster }

func (c *legacyStatus) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Status(ctx)
	return s.Answer(res, err, func(out *cli.Printer) {
		printStatus(out, res)
		printMembers(out, res, requestStatuses(ctx, &c.Cluster, res))
	})
}

type legacyMembers struct{ cli.Cluster }

func (c *legacyMembers) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.Members(ctx)
	return s.Answer(res, err, func(out *cli.Printer) {
		var rows [][]string
		for _, m := range res.GetMembers() {
			rows = append(rows, []string{
				m.GetName(), roleName(m, res.GetLeaderId()), m.GetRegion(), m.GetVersion(),
				m.GetRpcAddress(), m.GetRaftAddress(), m.GetNodeId(),
			})
		}
		out.Table([]string{"NAME", "ROLE", "REGION", "VERSION", "ADDRESS", "RAFT", "ID"}, rows)
	})
}

type legacyTransfer struct {
	Node string `arg:"" optional:"" help:"The voter that should lead. Default: any other."`
	cli.Cluster
}

func (c *legacyTransfer) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.TransferLeadership(ctx, &v1.TransferLeadershipRequest{Node: c.Node})
	return s.Answer(res, err, func(out *cli.Printer) {
		leader := cmp.Or(res.GetLeaderId(), "none yet")
		known, _ := c.Client.Members(ctx) // without a response, the id will do
		for _, m := range known.GetMembers() {
			if m.GetNodeId() == res.GetLeaderId() {
				leader = m.GetName()
			}
		}
		out.Printf("leader: %s\n", leader)
	})
}
