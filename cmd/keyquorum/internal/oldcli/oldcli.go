// Package oldcli keeps the command lines of release 0.0.1 working, and converts its data directories.
package oldcli

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/admin"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/tokens"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// oldCommands has the commands and flags that only release 0.0.1 had. It is a separate grammar, so the list of
// commands, completion and suggestions never show them. Each example is the replacement, if there is one.
type oldCommands struct {
	Cluster oldCluster `cmd:"" example:"status"`
	CA      oldCA      `cmd:"" name:"ca" example:"cert NAME --ca DIR --role ROLE"`
	Keys    oldKeys    `cmd:"" example:"sessions"`
	Delete  oldDelete  `cmd:"" aliases:"revoke" example:"revoke ada"`
	Rotate  oldRotate  `cmd:"" example:"rotate ada"`
	Verify  oldVerify  `cmd:"" example:"verify < token"`
	Health  oldHealth  `cmd:"" example:"health --live"`

	APIToken struct {
		List oldAPITokens `cmd:"" example:"api-token"`
	} `cmd:"" name:"api-token"`
	Audit struct {
		Tail oldTail `cmd:"" example:"audit --follow"`
	} `cmd:""`
	Keyring struct {
		Status admin.MasterKeys `cmd:"" example:"keyring"`
		Retire oldRetire        `cmd:"" example:"keyring drop KEYRING --master-key ID"`
	} `cmd:""`
}

// oldFlags has the old flag of each command that still exists.
var oldFlags = map[string]string{
	"verify": "--omit-claims", "health": "--live", "rotate": "--expected-key-id", "revoke": "--expected-key-id",
}

// Aliases returns the grammar of the old commands, and whether args selects one of them.
func Aliases(args []string) (grammar any, used bool) {
	words, flags := splitArgs(args)
	words = append(words, "", "")
	switch words[0] + " " + words[1] {
	case "api-token list", "audit tail":
		used = true
	case "keyring status", "keyring retire":
		file, err := os.Stat(words[1]) // today, this argument is a keyring
		used = err != nil || file.IsDir() || words[2] != ""
	default:
		used = slices.Contains([]string{"cluster", "ca", "keys", "delete"}, words[0]) ||
			slices.Contains(flags, oldFlags[words[0]])
	}
	return new(oldCommands), used
}

// splitArgs returns the arguments except --config, which can precede a command, and the names of the flags.
func splitArgs(args []string) (words, flags []string) {
	for i := 0; i < len(args) && args[i] != "--"; i++ {
		name, _, hasValue := strings.Cut(args[i], "=")
		switch {
		case name == "--config":
			if !hasValue {
				i++
			}
		case strings.HasPrefix(name, "-"):
			words, flags = append(words, ""), append(flags, name)
		default:
			words = append(words, args[i])
		}
	}
	return words, flags
}

type oldVerify struct {
	OmitClaims bool `percall:"" help:"Leave the claims out."`
	tokens.Verify
}

func (c *oldVerify) Run(ctx context.Context, s *cli.Session) error {
	c.Verify.OmitClaims = c.OmitClaims
	return c.Verify.Run(ctx, s)
}

type oldHealth struct {
	Live bool `percall:"" help:"Ask only whether the process works."`
	admin.Health
}

func (c *oldHealth) Run(ctx context.Context, s *cli.Session) error {
	if c.Live {
		return c.Probe(ctx, s, "/livez")
	}
	return c.Health.Run(ctx, s)
}

// oldExpectedKey refuses a condition that the cluster can no longer check.
type oldExpectedKey struct {
	ExpectedKeyID string `name:"expected-key-id" percall:"" hidden:""`
}

func (c *oldExpectedKey) Check() []string {
	if c.ExpectedKeyID != "" {
		return []string{"--expected-key-id: " + oldapi.NoExpectedKey}
	}
	return nil
}

type oldRotate struct {
	oldExpectedKey
	tokens.Rotate
}

type oldDelete struct {
	Subject string `arg:"" help:"The user."`
	oldExpectedKey
	cli.Cluster
}

func (c *oldDelete) Run(ctx context.Context, s *cli.Session) error {
	return (&tokens.Revoke{User: c.Subject, Cluster: c.Cluster}).Run(ctx, s)
}

type oldAPITokens struct{ cli.Cluster }

func (c *oldAPITokens) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.ListAPITokens(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { admin.PrintAPITokens(out, res.GetTokens()) })
}

type oldTail struct {
	Once bool `percall:"" help:"Do not wait for new records."`
	admin.AuditRecords
}

func (c *oldTail) Run(ctx context.Context, s *cli.Session) error {
	c.Follow = !c.Once
	return c.AuditRecords.Run(ctx, s)
}

type oldRetire struct {
	MasterKey uint32 `required:"" percall:"" placeholder:"ID" help:"The master key's id."`
	cli.Cluster
}

func (c *oldRetire) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.RetireMasterKey(ctx, &v1.RetireMasterKeyRequest{MasterKey: c.MasterKey})
	return s.Answer(res, err, func(out *cli.Printer) { out.Printf("Master key %d is retired.\n", c.MasterKey) })
}
