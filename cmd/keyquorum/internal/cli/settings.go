package cli

import (
	"errors"
	"fmt"
	"io/fs"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/alecthomas/kong"
)

const (
	envPrefix  = "KEYQUORUM_"
	configFlag = "config"
	addrFlag   = "addr"
)

// settings sets the flags from the command line, the environment or the settings file, in this order. It is kong's mapper for all types.
// It collects all errors, whereas kong would stop at the first one.
type settings struct {
	env   func(string) (string, bool)
	args  []string
	names flagNames
	file  map[string]given
	path  string // of the settings file; empty if there is none
	dir   string // of the settings file
	// typed has the flags on the command line, each with its last value.
	typed map[string]string
	// traced is set once the command line has been read. Later values are defaults or settings.
	traced bool
	// reloadsAddr is set if a change of addr in the file needs no restart.
	reloadsAddr bool

	faults, warnings []string
}

// given is the value of a flag in the environment or the file.
type given struct {
	// where names the place as the user knows it.
	where string
	texts []string
	line  int // 0 unless it is in the file
}

func (s *settings) fault(where, what string) { s.faults = append(s.faults, where+": "+what) }

func (s *settings) warn(where, what string) { s.warnings = append(s.warnings, where+": "+what) }

// isSetting reports whether the environment and the settings file can set the flag.
func isSetting(f *kong.Flag) bool { return !f.Tag.Has("percall") }

// envName returns the environment variable of a flag, such as KEYQUORUM_DATA_DIR for data-dir.
func envName(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// apply sets and checks the fields of the selected command.
func (s *settings) apply(kctx *kong.Context) error {
	s.traced, s.args = true, kctx.Args
	if kctx.Error != nil {
		s.faults = append(s.faults, kctx.Error.Error())
	}
	if path, where := s.configPath(kctx); path != "" {
		switch err := s.readFile(path); {
		case err == nil:
			s.path = path
		case errors.Is(err, fs.ErrNotExist) && where == envName(configFlag) && createsSettings(kctx.Selected()):
		default:
			s.fault(where, err.Error())
		}
	}
	if err := errors.Join(kctx.Reset(), kctx.Resolve()); err != nil {
		s.faults = append(s.faults, err.Error())
	}
	if _, err := kctx.Apply(); err != nil {
		return err
	}
	if kctx.Error == nil { // otherwise, what seems to be missing may come after the error
		if err := kctx.Validate(); err != nil {
			text := err.Error()
			if arg, ok := strings.CutPrefix(text, `expected "<`); ok { // in the words of the help
				text = strings.ToUpper(strings.TrimSuffix(arg, `>"`)) + ": must not be empty"
			}
			s.faults = append(s.faults, text)
		}
		if node := kctx.Selected(); node != nil {
			s.check(node.Target.Addr().Interface())
		}
	}
	if len(s.faults) > 0 {
		return &UsageError{slices.Compact(s.faults)}
	}
	return nil
}

// SettingsCreator is a Command that also runs if the file in KEYQUORUM_CONFIG is missing, as it may be about to create it.
type SettingsCreator interface{ CreatesSettings() }

func createsSettings(node *kong.Node) (yes bool) {
	if node != nil {
		_, yes = reflect.TypeAssert[SettingsCreator](node.Target.Addr())
	}
	return yes
}

func (s *settings) check(command any) {
	if c, ok := command.(Checker); ok {
		s.faults = append(s.faults, c.Check()...)
	}
	if c, ok := command.(connected); ok {
		s.faults = append(s.faults, c.connect(s.env)...)
	}
}

// configPath returns the settings file, if there is one, and the flag or variable that names it.
func (s *settings) configPath(kctx *kong.Context) (path, where string) {
	for _, p := range kctx.Path {
		if p.Flag != nil && p.Flag.Name == configFlag {
			path, _ = kctx.FlagValue(p.Flag).(string)
			return path, "--" + configFlag // if it is empty, it overrides the environment
		}
	}
	if v, ok := s.variable(configFlag); ok {
		return s.expand(v.texts[0], false)[0], v.where
	}
	return "", ""
}

// variable returns the value of a flag in the environment. An empty variable is not set.
func (s *settings) variable(flag string) (v given, ok bool) {
	text, ok := s.env(envName(flag))
	return given{where: envName(flag), texts: []string{text}}, ok && unquote(text) != ""
}

// key returns the value of a flag in the settings file.
func (s *settings) key(flag string) (v given, ok bool) {
	v, ok = s.file[flag]
	return v, ok
}

// reference matches $NAME at the start of a value, and ${NAME} anywhere.
var reference = regexp.MustCompile(`^\$\w|\$\{`)

// resolve is a kong.ResolverFunc: it returns the value of a flag that is not on the command line, or nil.
func (s *settings) resolve(_ *kong.Context, _ *kong.Path, f *kong.Flag) (any, error) {
	for _, source := range []func(string) (given, bool){s.variable, s.key} {
		v, ok := source(f.Name)
		if !ok || !s.names[f.Name] {
			continue
		}
		if _, shared := source(f.Tag.Get("unless")); shared && f.Tag.Has("unless") || !isSetting(f) {
			s.warn(v.where, "ignored: it is meant for another command; for this one, use --"+f.Name)
			continue
		}
		if slices.ContainsFunc(v.texts, reference.MatchString) {
			s.warn(v.where, "variables in a value are not expanded")
		}
		for i, text := range v.texts {
			switch {
			case isPath(f): // see expand
			case v.line == 0:
				v.texts[i] = unquote(text)
			default:
				v.texts[i] = strings.TrimRight(text, "\n") // of a block scalar
			}
		}
		return v, nil
	}
	return nil, nil
}

// Decode is part of kong.Mapper: it parses the next value on the command line, or the one that resolve returned.
func (s *settings) Decode(d *kong.DecodeContext, target reflect.Value) error {
	f := d.Value.Flag
	if next := d.Scan.Peek(); target.Kind() == reflect.Bool && next.Type != kong.FlagValueToken {
		if word := strings.ToLower(next.String()); word == "true" || word == "false" {
			s.warn("--"+f.Name, fmt.Sprintf("%s is read as an argument; as a value, write --%s=%[1]s", word, f.Name))
		}
		d.Scan.PushTyped("true", kong.FlagValueToken)
	}
	v, ok := pop(d, target)
	switch {
	case !ok:
		s.fault(v.where, "needs a value; write --flag=VALUE if it begins with -")
		return nil
	case target.Kind() != reflect.Slice && len(v.texts) != 1:
		s.fault(v.where, "takes one value, not a list")
		return nil
	case isPath(f):
		v.texts = s.paths(f, v)
	case f != nil && f.IsSlice():
		v.texts = s.items(f, v)
	}
	for _, text := range v.texts {
		if err := set(target, text, d.Value.Tag); err != nil {
			s.fault(v.where, err.Error())
		}
	}
	if f != nil && !s.traced {
		s.record(f, fmt.Sprint(target))
	}
	return nil
}

// record notes a flag on the command line. Replacing a value is not an error: scripts append flags to override others.
func (s *settings) record(f *kong.Flag, value string) {
	if before, ok := s.typed[f.Name]; ok && before != value && !f.IsSlice() {
		s.warn("--"+f.Name, "takes one value, but was given several: only the last one counts")
	}
	s.typed[f.Name] = value
}

// items returns the items of a list. Names of users, sessions and audiences can contain commas, and are not split.
func (s *settings) items(f *kong.Flag, v given) (items []string) {
	for _, text := range v.texts {
		if parts := split(text); f.Tag.Sep != -1 && len(parts) > 0 {
			items = append(items, parts...)
			continue
		}
		if strings.Contains(text, ",") && !strings.Contains(text, "=") { // NAME=A,B and cn=ada,dc=org are not lists
			s.warn(v.where, fmt.Sprintf("%q is one value; for several, repeat --%s", text, f.Name))
		}
		items = append(items, text)
	}
	return items
}

// pop removes the next value from the scanner; ok is false if there is none.
func pop(d *kong.DecodeContext, target reflect.Value) (v given, ok bool) {
	v.where = "--" + d.Value.Name
	if d.Value.Flag == nil {
		v.where = strings.ToUpper(d.Value.Name)
		if target.Kind() == reflect.Slice {
			for _, token := range d.Scan.PopWhile(func(t kong.Token) bool { return t.IsValue() }) {
				v.texts = append(v.texts, token.String())
			}
			return v, true
		}
	}
	if d.Value.Tag.Has("dashed") && d.Scan.Peek().Type == kong.UntypedToken {
		d.Scan.PushTyped(d.Scan.Pop().Value, kong.FlagValueToken)
	}
	token, err := d.Scan.PopValue("value")
	if err != nil {
		return v, false
	}
	if resolved, ok := token.Value.(given); ok {
		return resolved, true
	}
	v.texts = []string{fmt.Sprint(token.Value)}
	return v, true
}
