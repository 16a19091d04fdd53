// Command chaos causes faults in a cluster of containers, and checks whether the cluster kept its promises. It runs in a
// container itself, with access to the engine's socket. docs/operating/chaos.md says how to use it.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/keyquorum/keyquorum/test/chaos/report"
	"github.com/keyquorum/keyquorum/test/chaos/sidecar"
)

// options are the user's choices. Each flag can also be set by an environment variable, in capitals.
type options struct {
	project, operator, scenario, faults, out string
	seed                                     uint64
	duration                                 time.Duration
	yes, destroy, all                        bool
}

func parse(args []string, out io.Writer) (o options, err error) {
	flags := flag.NewFlagSet("chaos", flag.ContinueOnError)
	flags.SetOutput(out)
	flags.StringVar(&o.project, "project", "", "the compose `project` to break; by default the one that this container is part of")
	flags.StringVar(&o.operator, "operator", "/operator", "the `folder` with an operator's certificate")
	flags.StringVar(&o.scenario, "scenario", random, "a schedule by its name, or random")
	flags.StringVar(&o.faults, "faults", "", "the only `faults` to draw, separated by commas; by default all")
	flags.StringVar(&o.out, "out", "/report", "the `folder` for the report")
	flags.Uint64Var(&o.seed, "seed", uint64(time.Now().Unix()), "the number from which a random schedule is drawn")
	flags.DurationVar(&o.duration, "duration", 5*time.Minute, "about how long a random schedule takes")
	flags.BoolVar(&o.yes, "yes", false, "break a cluster of your own without being asked")
	flags.BoolVar(&o.destroy, "destroy", false, "allow faults that destroy data in a cluster of your own")
	flags.BoolVar(&o.all, "all", false, "fail if one of the faults cannot be run here")
	flags.VisitAll(func(f *flag.Flag) {
		if value := os.Getenv(strings.ToUpper(f.Name)); value != "" {
			if failed := f.Value.Set(value); failed != nil {
				err = errors.Join(err, fmt.Errorf("%s=%q: %w", strings.ToUpper(f.Name), value, failed))
			}
		}
	})
	if err = cmp.Or(err, flags.Parse(args)); err == nil && flags.NArg() > 0 {
		err = fmt.Errorf("%q is no flag", flags.Arg(0)) // "--destroy false" would mean --destroy, and end the flags
	}
	return o, err
}

// exitFailed is the exit status of a run that could not be carried out. For other runs it is their report.Verdict.
const exitFailed = int(report.Unknown)

// exitCannot is the exit status of a sidecar whose fault this kernel does not support.
const exitCannot = 3

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	status, err := start(ctx, os.Args[1:])
	if err != nil {
		fmt.Fprintln(os.Stderr, "chaos:", err)
		status = max(status, exitFailed)
	}
	cancel()
	os.Exit(status)
}

func start(ctx context.Context, args []string) (status int, err error) {
	e := newEngine(engineSocket)
	switch {
	case len(args) > 0 && args[0] == "cleaner":
		return 0, cleaner(ctx, e)
	case len(args) > 0 && args[0] == "sidecar":
		err := sidecar.Run(ctx, args[1:], os.Stdout)
		if errors.Is(err, sidecar.ErrCannot) {
			return exitCannot, err
		}
		return 0, err
	}
	o, invalid := parse(args, os.Stderr)
	if errors.Is(invalid, flag.ErrHelp) {
		return 0, nil
	}
	r, err := newRun(ctx, e, o, invalid)
	if err != nil {
		return exitFailed, err
	}
	status, err = r.do(ctx)
	if ctx.Err() == nil {
		_ = r.order.remove(ctx, e) // the cleaner repeats what fails
	}
	return status, err
}
