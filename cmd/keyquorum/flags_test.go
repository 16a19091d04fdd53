package main

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"

	"github.com/keyquorum/keyquorum/internal/testkit"
)

// modelFlag is a flag of one command.
type modelFlag struct {
	*kong.Flag
	all     *commands
	command string
}

// eachFlag tests every flag of every command. A declaration that several commands embed is tested once. The quick level
// takes every fifth flag, as each needs several new parsers.
func eachFlag(t *testing.T, test func(*testing.T, modelFlag)) {
	all, seen := new(commands), map[string]bool{}
	for _, command := range kong.Must(all, kong.NoDefaultHelp()).Model.Leaves(false) {
		for _, f := range command.Flags {
			if seen[f.Name+f.Help] {
				continue
			}
			if seen[f.Name+f.Help] = true; len(seen)%testkit.ByLevel(5, 1, 1) == 0 {
				t.Run(command.Path()+" --"+f.Name, func(t *testing.T) { test(t, modelFlag{f, all, command.Path()}) })
			}
		}
	}
	if len(seen) < 60 {
		t.Errorf("only %d flags were found", len(seen))
	}
}

// sample is a value as it is typed, and as fmt prints the field.
type sample struct{ typed, parsed string }

// samples returns two valid values. The first is not the default.
func (f modelFlag) samples() (a, b sample) {
	switch kind := f.Target.Type(); {
	case kind == reflect.TypeFor[time.Duration]() || kind == reflect.TypeFor[*time.Duration]():
		return sample{"30d", "720h0m0s"}, sample{"15 min", "15m0s"}
	case f.IsBool():
		return sample{"True", "true"}, sample{"off", "false"}
	case f.Tag.Has("oneof"):
		all := strings.Split(f.Tag.Get("oneof"), ",")
		if all[0] == f.Default {
			all[0], all[1] = all[1], all[0]
		}
		return sample{strings.ToUpper(all[0]), all[0]}, sample{all[1], all[1]}
	case f.Tag.Get("form") == "bytes":
		return sample{"2 MB", "2000000"}, sample{"1Mi", "1048576"}
	case f.Tag.Get("form") == "hostport":
		return sample{"a:1", "a:1"}, sample{"b:2", "b:2"}
	case f.Target.CanInt() || f.Target.CanUint() || kind == reflect.TypeFor[*int]() || kind == reflect.TypeFor[*uint32]():
		return sample{"010", "10"}, sample{"9", "9"}
	}
	return sample{"a", "a"}, sample{"b", "b"}
}

// read returns the flag's value after parsing, and the messages.
func (f modelFlag) read(env map[string]string, values ...string) (value, messages string) {
	args := strings.Fields(f.command)
	for _, v := range values {
		args = append(args, "--"+f.Name+"="+v)
	}
	messages = (&shell{env: env}).parse(f.all, args...)
	return strings.Trim(fmt.Sprint(reflect.Indirect(f.Target)), "[]"), messages
}

func TestNoRepeatedFlagLosesAValueSilently(t *testing.T) {
	t.Parallel()
	eachFlag(t, func(t *testing.T, f modelFlag) {
		a, b := f.samples()
		want := b.parsed
		if f.IsSlice() {
			want = a.parsed + " " + b.parsed
		}
		got, messages := f.read(nil, a.typed, b.typed)
		if warned := strings.Contains(messages, "warning: --"+f.Name); got != want || warned == f.IsSlice() {
			t.Errorf("got %q, want %q\n%s", got, want, messages)
		}
		if _, messages := f.read(nil, a.typed, a.parsed); strings.Contains(messages, "warning") {
			t.Errorf("the same value twice: %s", messages)
		}
	})
}

func TestEveryVariableAndKeyTakesEffectOrIsNamed(t *testing.T) {
	t.Parallel()
	eachFlag(t, func(t *testing.T, f modelFlag) {
		a, b := f.samples()
		key := strings.ReplaceAll(f.Name, "-", "_")
		variable := "KEYQUORUM_" + strings.ToUpper(key)
		check := func(name, want string, env map[string]string) {
			got, messages := f.read(env)
			if f.Tag.Has("percall") {
				wants(t, messages, name+": ")
				want, _ = f.read(nil)
			}
			if got != want {
				t.Errorf("%s: got %q, want %q\n%s", name, got, want, messages)
			}
		}
		check(variable, a.parsed, map[string]string{variable: `"` + a.typed + "\"\r"})
		if f.IsSlice() {
			a = sample{"[" + a.typed + ", " + b.typed + "]", a.parsed + " " + b.parsed}
		}
		check(":1: "+key, a.parsed, map[string]string{"KEYQUORUM_CONFIG": settingsIn(t, key+": "+a.typed)})
	})
}
