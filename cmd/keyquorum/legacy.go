package main

import (
	"context"
	"os"
	"slices"
	"strings"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
	v1 "github.com/keyquorum/keyquorum/rpc/gen/keyquorum/v1"
)

// legacyCommands has the commands and flags that only commit 1cfdf08 had. It is a separate grammar, so the list of
// commands, completion and suggestions never show them. Each example is the replacement, if there is one.
type legacyCommands struct {
	Cluster legacyCluster `cmd:"" example:"status"`
	CA      legacyCA      `cmd:"" name:"ca" example:"cert NAME --ca DIR --role ROLE"`
	Keys    legacyKeys    `cmd:"" example:"sessions"`
	Delete  legacyDelete  `cmd:"" aliases:"revoke" example:"revoke ada"`
	Rotate  legacyRotate  `cmd:"" example:"rotate ada"`
	Verify  legacyVerify  `cmd:"" example:"verify < token"`
	Health  legacyHealth  `cmd:"" example:"health --live"`

	APIToken struct {
		List legacyAPITokens `cmd:"" example:"api-token"`
	} `cmd:"" name:"api-token"`
	Audit struct {
		Tail legacyTail `cmd:"" example:"audit --follow"`
	} `cmd:""`
	Keyring struct {
		Status masterKeysCommand `cmd:"" example:"keyring"`
		Retire legacyRetire      `cmd:"" example:"keyring drop KEYRING --master-key ID"`
	} `cmd:""`
}

// legacyFlags has the old flag of each command that still exists.
var legacyFlags = map[string]string{
	"verify": "--omit-claims", "health": "--live", "rotate": "--expected-key-id", "revoke": "--expected-key-id",
}

// Aliases is part of cli.Aliased.
func (*commands) Aliases(args []string) (grammar any, used bool) {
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
			slices.Contains(flags, legacyFlags[words[0]])
	}
	return new(legacyCommands), used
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

type legacyVerify struct {
	OmitClaims bool `percall:"" help:"Leave the claims out."`
	verifyCommand
}

func (c *legacyVerify) Run(ctx context.Context, s *cli.Session) error {
	c.omitClaims = c.OmitClaims
	return c.verifyCommand.Run(ctx, s)
}

type legacyHealth struct {
	Live bool `percall:"" help:"Ask only whether the process works."`
	healthCommand
}

func (c *legacyHealth) Run(ctx context.Context, s *cli.Session) error {
	if c.Live {
		return c.probe(ctx, s, "/livez")
	}
	return c.healthCommand.Run(ctx, s)
}

// legacyExpectedKey refuses a condition that the cluster can no longer check.
type legacyExpectedKey struct {
	ExpectedKeyID string `name:"expected-key-id" percall:"" hidden:""`
}

func (c *legacyExpectedKey) Check() []string {
	if c.ExpectedKeyID != "" {
		return []string{"--expected-key-id: " + oldapi.NoExpectedKey}
	}
	return nil
}

type legacyRotate struct {
	legacyExpectedKey
	rotateCommand
}

type legacyDelete struct {
	Subject string `arg:"" help:"Whose sessions."`
	legacyExpectedKey
	cli.Cluster
}

func (c *legacyDelete) Run(ctx context.Context, s *cli.Session) error {
	return (&revokeCommand{User: c.Subject, Cluster: c.Cluster}).Run(ctx, s)
}

type legacyAPITokens struct{ cli.Cluster }

func (c *legacyAPITokens) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.ListAPITokens(ctx)
	return s.Answer(res, err, func(out *cli.Printer) { printAPITokens(out, res.GetTokens()) })
}

type legacyTail struct {
	Once bool `percall:"" help:"Do not wait for new records."`
	recordsCommand
}

func (c *legacyTail) Run(ctx context.Context, s *cli.Session) error {
	c.Follow = !c.Once
	return c.recordsCommand.Run(ctx, s)
}

type legacyRetire struct {
	MasterKey uint32 `required:"" percall:"" placeholder:"ID" help:"The master key's id."`
	cli.Cluster
}

func (c *legacyRetire) Run(ctx context.Context, s *cli.Session) error {
	res, err := c.Client.RetireMasterKey(ctx, &v1.RetireMasterKeyRequest{MasterKey: c.MasterKey})
	return s.Answer(res, err, func(out *cli.Printer) { out.Printf("Master key %d is retired.\n", c.MasterKey) })
}
