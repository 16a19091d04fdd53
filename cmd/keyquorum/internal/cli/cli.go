// Package cli has what all commands of keyquorum share: it reads arguments and settings, connects to the cluster, prints answers as text
// or JSON, and turns errors into messages and exit codes.
//
// A command is a struct. Its fields are its arguments and flags, described by tags as in kong; Run does the work. A command that sends
// requests to a cluster embeds Cluster. The fields have these tags besides kong's:
//
//   - nonempty: an empty value, such as that of an unset shell variable, is refused.
//   - dashed: the value may begin with a dash, as base64url can.
//   - percall: only the command line can set the flag, not the environment or the settings file.
//   - oneof: the accepted values, comma-separated.
//   - form: the format of a text: "node" for a node's address, "hostport", "host", or "bytes" for a size.
//   - min: the smallest accepted duration or size.
//   - unless: another setting. An environment or a file that has it does not set this flag: the value is another command's.
//
// A flag with the placeholder FILE, DIR or KEYRING is a path: see paths.go.
//
// A command also has the tags example, which is a command line without the program's name, and help, whose first sentence is for the
// list of commands. A noun, such as keyring, has commands below it. What it does alone is one of them, with the name " ".
package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"reflect"
	"slices"

	"github.com/alecthomas/kong"
)

// Program is the name of the binary.
const Program = "keyquorum"

// Command is a command whose fields have been set.
type Command interface {
	Run(ctx context.Context, s *Session) error
}

// Checker is a Command with rules that tags cannot express. Check returns all that is wrong.
type Checker interface {
	Command
	Check() []string
}

// Aliased is a set of commands that also accepts deprecated command lines.
type Aliased interface {
	// Aliases returns the deprecated commands, and whether args selects one. They cannot add settings.
	Aliases(args []string) (commands any, used bool)
}

// Suggester is a set of commands that knows what users mean by some commands that do not exist.
type Suggester interface{ Suggestions() Suggestions }

// Session is what a command gets besides its own fields.
type Session struct {
	Stdin io.Reader
	// Out is for answers, Err for errors and progress.
	Out, Err *Printer
	// Env looks up an environment variable, as os.LookupEnv does.
	Env func(name string) (string, bool)
	// Environ lists the environment, as os.Environ does, for warnings about unknown variables.
	Environ []string
	// JSON reports whether the user wants answers as JSON.
	JSON bool
	// Version is the program's version, which a node reports to the others.
	Version string

	signals  signals
	settings *settings    // of the command that runs
	grammar  reflect.Type // of the commands that were parsed
	app      *kong.Kong
	typed    map[string]string // see settings
}

// Answer returns err if it is not nil. Otherwise it prints the answer: as JSON, or by calling text.
func (s *Session) Answer(answer any, err error, text func(out *Printer)) error {
	if err != nil {
		return err
	}
	if s.JSON {
		return s.Out.JSON(answer)
	}
	text(s.Out)
	return nil
}

// Verdict is like Answer for a question. If the answer is no, the exit code is 1.
func (s *Session) Verdict(yes bool, answer any, err error, text func(out *Printer)) error {
	if err = s.Answer(answer, err, text); err == nil && !yes {
		return ErrNo
	}
	return err
}

// List is like Answer for a list: as JSON, each item is a line.
func List[T any](s *Session, items []T, err error, text func(out *Printer)) error {
	if err != nil || !s.JSON {
		return s.Answer(nil, err, text)
	}
	for _, item := range items {
		if err := s.Out.JSON(item); err != nil {
			return err
		}
	}
	return nil
}

// Invoked returns how this program was called, for command lines that the user copies: it may not be on the PATH.
func Invoked() string { return os.Args[0] }

// NewSession returns a Session with the given streams and environment.
func NewSession(stdin io.Reader, stdout, stderr io.Writer, env func(string) (string, bool)) *Session {
	return &Session{Stdin: stdin, Out: NewPrinter(stdout, env), Err: NewPrinter(stderr, env), Env: env}
}

// Run executes a command line and returns its exit code. commands points to a struct whose fields are the commands.
func (s *Session) Run(ctx context.Context, commands any, args []string) int {
	name, command, err := s.Parse(commands, args)
	if err == nil && command != nil {
		err = s.execute(ctx, command)
		if c, ok := command.(connected); ok {
			c.close()
			defer c.explain(s, err) // after the error itself
		}
	}
	if code := ExitCode(err); s.Out.failed != nil && code <= exitNo {
		err = fmt.Errorf("%w: %w", errUnwritten, s.Out.failed)
	}
	s.report(name, err)
	return ExitCode(err)
}

// globals are the flags that every command has.
type globals struct {
	Help   bool   `short:"h" percall:"" help:"Explain the command."`
	Config string `placeholder:"FILE" help:"A settings file in YAML. Its keys are the names of these flags, without the leading dashes."`
}

// Parse reads the arguments and the settings into one of the commands. It returns the command's name with those of its parents. The
// command is nil if help was printed instead. An error is a *UsageError with all that is wrong.
func (s *Session) Parse(commands any, args []string) (name string, command Command, err error) {
	s.grammar, s.typed = reflect.TypeOf(commands).Elem(), map[string]string{}
	settings := &settings{env: s.Env, file: map[string]given{}, typed: s.typed}
	s.settings, s.app = settings, newParser(commands, settings)
	settings.names = namesOf(s.app.Model.Node)
	switch {
	case len(args) == 0:
		s.overview(false)
		return Program, nil, nil
	case args[0] == "help":
		args = append(slices.Clone(args[1:]), "--help")
	case args[0] == "--version":
		args = append([]string{"version"}, args[1:]...)
	}
	if a, ok := commands.(Aliased); ok {
		if aliases, used := a.Aliases(args); used {
			s.app = newParser(aliases, settings)
		}
	}
	kctx, err := kong.Trace(s.app, args)
	if err != nil {
		return Program, nil, err
	}
	name = Program
	node := kctx.Selected()
	if node != nil {
		name = node.FullPath()
	}
	switch {
	case !wantsHelp(kctx):
	case node == nil:
		s.overview(true)
		return name, nil, nil
	default:
		s.explain(node)
		return name, nil, nil
	}
	if c, ok := commands.(Suggester); ok && kctx.Error != nil {
		if err := c.Suggestions().find(s.app.Model.Node, args); err != nil {
			return Program, nil, err
		}
	}
	command, err = s.configure(settings, kctx)
	return name, command, err
}

// ParseAnother is for a command that runs another one. It parses that command line, with its own environment.
func (s *Session) ParseAnother(env func(string) (string, bool), args ...string) (Command, error) {
	other := Session{Out: s.Out, Err: s.Err, Env: env}
	_, command, err := other.Parse(reflect.New(s.grammar).Interface(), args)
	s.settings = other.settings
	return command, err
}

func newParser(commands any, settings *settings) *kong.Kong {
	options := []kong.Option{
		kong.Embed(commands), kong.Name(Program), kong.NoDefaultHelp(),
		kong.Resolvers(kong.ResolverFunc(settings.resolve)), kong.TypeMapper(durationType, settings),
	}
	for _, kind := range []reflect.Kind{reflect.String, reflect.Bool, reflect.Slice, reflect.Int, reflect.Int64, reflect.Uint32, reflect.Uint64} {
		options = append(options, kong.KindMapper(kind, settings))
	}
	parser, err := kong.New(&globals{}, options...)
	if err != nil {
		panic("the fields of a command are wrong: " + err.Error())
	}
	return parser
}

// configure sets the fields of the selected command. It prints the warnings even after an error, which they may explain.
func (s *Session) configure(settings *settings, kctx *kong.Context) (Command, error) {
	err := settings.apply(kctx)
	var command Command
	if err == nil {
		command = kctx.Selected().Target.Addr().Interface().(Command)
	}
	if f, ok := command.(interface{ asJSON() bool }); ok {
		s.JSON = f.asJSON()
	}
	settings.checkVariables(s.Environ, kctx.Args)
	for _, warning := range slices.Compact(settings.warnings) {
		s.Warnf("%s", warning)
	}
	return command, err
}

// Format is the flag of all commands that have an answer.
type Format struct {
	JSON bool `name:"json" help:"Print JSON, one object per line."`
}

func (f *Format) asJSON() bool { return f.JSON }

func wantsHelp(kctx *kong.Context) bool {
	for _, p := range kctx.Path {
		if p.Flag != nil && p.Flag.Name == "help" {
			return kctx.FlagValue(p.Flag) == true
		}
	}
	return false
}
