package gateway

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
)

// RuleFlags are the gateway's flags that decide what a page needs.
type RuleFlags struct {
	Rules      []string `placeholder:"FILE" help:"A file with access rules for hosts and paths: see docs/guides/gateway-rules.md. Can be repeated."`
	Audience   string   `placeholder:"NAME" help:"The application's audience (aud). Required if its tokens have one."`
	CookieName string   `placeholder:"NAME" help:"The name of the cookie with the token. Default: __Host-session, or __Secure-session if it has a domain or path."`

	files []rules.File
	set   *rules.Set
}

func (f *RuleFlags) loadRules() (faults []string) {
	var err error
	if f.files, err = rules.Read(f.Rules); err == nil {
		f.set, err = rules.Parse(f.files...)
	}
	if err != nil {
		for line := range strings.SplitSeq(err.Error(), "\n") {
			faults = append(faults, "--rules: "+line)
		}
	}
	return faults
}

// RulesCommand checks rule files and explains them, without a gateway or a cluster.
type RulesCommand struct {
	URL    string `arg:"" optional:"" help:"The URL to look up. A path is enough if no rule names a host. Leave it out to list all rules."`
	Method string `default:"GET" percall:"" placeholder:"METHOD" help:"The method of the request."`

	RuleFlags
	cli.Format
}

func (c *RulesCommand) Check() []string {
	if len(c.Rules) == 0 {
		return []string{"--rules: name a rule file"}
	}
	return nil
}

func (c *RulesCommand) Run(_ context.Context, s *cli.Session) error {
	if faults := c.loadRules(); len(faults) > 0 {
		return cli.Usagef("%s", strings.Join(faults, "; "))
	}
	for _, warning := range c.set.Warnings {
		s.Warnf("%s", warning)
	}
	if c.URL == "" {
		return cli.List(s, c.set.Rules, nil, func(out *cli.Printer) { printRules(out, c.set.Rules) })
	}
	target, err := c.target()
	if err != nil {
		return err
	}
	e := explanation{Readings: target.Readings()}
	if e.Decision, err = c.set.Match(rules.Realm{Audience: c.Audience, Cookie: c.CookieName}, target); err != nil {
		e.Access, e.Reason = "refused", err.Error()
	}
	return s.Answer(e, nil, e.print)
}

func (c *RulesCommand) target() (target rules.Target, err error) {
	url, _, _ := strings.Cut(c.URL, "#")
	url, _, _ = strings.Cut(url, "?")
	if !strings.HasPrefix(url, "/") {
		if target, err = rules.ParseURL(url); err != nil {
			return target, cli.Usagef("URL: %v", err)
		}
	} else if target.Path = url; slices.ContainsFunc(c.set.Rules, func(r *rules.Rule) bool { return r.Host != "" }) {
		return target, cli.Usagef("URL: some rules have a host: write https://HOST%s", url)
	}
	target.Method = strings.ToUpper(c.Method)
	return target, nil
}

// explanation is what the gateway does with a URL.
type explanation struct {
	rules.Decision
	Reason   string   `json:"reason,omitempty"`
	Readings []string `json:"readings,omitempty"`
}

func (e explanation) print(out *cli.Printer) {
	printIfSet(out, "access", string(e.Access))
	printIfSet(out, "reason", e.Reason)
	printIfSet(out, "audience", e.Audience)
	printIfSet(out, "cookie", e.Cookie)
	printIfSet(out, "grace", string(e.Grace))
	printDemand(out, "", e.Demand)
	if len(e.Readings) > 1 {
		printIfSet(out, "also read as", strings.Join(e.Readings[1:], "  "))
	}
	if len(e.Rules) == 0 && e.Reason == "" {
		out.Printf("No rule applies: any valid token is enough.\n")
	}
	printRules(out, e.Rules)
}

func printRules(out *cli.Printer, list []*rules.Rule) {
	for _, r := range list {
		out.Printf("%s: %s%s\n", r.Name, r.Host, cmp.Or(r.Path, "/"))
		if r.Exact {
			out.Printf("  exact: true\n")
		}
		printIfSet(out, "  methods", strings.Join(r.Methods, ", "))
		printIfSet(out, "  access", string(r.Access))
		printIfSet(out, "  audience", r.Audience)
		printIfSet(out, "  cookie", r.Cookie)
		printIfSet(out, "  grace", string(r.Grace))
		printIfSet(out, "  claims", r.Claims.String())
		printDemand(out, "  ", r.Demand)
		for _, name := range slices.Sorted(maps.Keys(r.Headers)) {
			printIfSet(out, "  header "+name, r.Headers[name])
		}
	}
}

func printDemand(out *cli.Printer, indent string, d rules.Demand) {
	if d.Recent > 0 {
		out.Printf("%srecent: %s\n", indent, cli.FormatDuration(durationpb.New(d.Recent.Duration())))
	}
	if d.Bound {
		out.Printf("%sbound: true\n", indent)
	}
}

func printIfSet(out *cli.Printer, label, value string) {
	if value != "" {
		out.Printf("%s: %s\n", label, value)
	}
}
