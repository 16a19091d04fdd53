package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// Reloaded has the result of reading each kind of file again, such as "keyring".
type Reloaded map[string]error

// KeepReloading calls reload after each SIGHUP until ctx ends, and logs the result. After an error, reload must leave
// in force what it has loaded before. A signal that came during start-up is served at once.
func (s *Session) KeepReloading(ctx context.Context, log *slog.Logger, reload func(context.Context) Reloaded) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-s.signals.hangups:
		}
		results := reload(ctx)
		if ctx.Err() != nil {
			return
		}
		var reloaded, failed []string
		for _, what := range slices.Sorted(maps.Keys(results)) {
			if err := results[what]; err != nil {
				failed = append(failed, what)
				log.Error("SIGHUP: a file cannot be used, so what was loaded before stays in use", "what", what, "error", err)
			} else {
				reloaded = append(reloaded, what)
			}
		}
		switch changed, err := s.settings.changed(); {
		case err != nil:
			log.Error("SIGHUP: correct the settings file, or the next start will fail", "error", err)
		case len(changed) > 0:
			log.Warn("SIGHUP: changed settings need a restart", "file", s.settings.path, "settings", strings.Join(changed, ","))
		}
		log.Info("SIGHUP: read the files again", "reloaded", strings.Join(reloaded, ","), "failed", strings.Join(failed, ","))
	}
}

// ReloadAddresses passes the value of addr in the settings file to use, and adds the outcome to results. It does nothing
// if there is no such file, or if a flag or a variable overrides it.
func (s *Session) ReloadAddresses(results Reloaded, use func(addresses []string) error) {
	_, isTyped := s.settings.typed[addrFlag]
	if _, isSet := s.settings.variable(addrFlag); isTyped || isSet || s.settings.path == "" {
		return
	}
	s.settings.reloadsAddr = true
	now, err := s.settings.reread()
	if err != nil {
		results[addrFlag] = err
		return
	}
	v, inFile := now.key(addrFlag)
	if !inFile {
		if _, was := s.settings.key(addrFlag); was { // the file may be half written
			results[addrFlag] = fmt.Errorf("%s has no addr any more: name the nodes there", s.settings.path)
		}
		return
	}
	addresses := itemSeparator.Split(strings.TrimSpace(strings.Join(v.texts, ",")), -1)
	if err = use(addresses); err != nil {
		err = fmt.Errorf("%s: %w", v.where, err)
	}
	results[addrFlag] = err
}

// ParseAgain returns the running command as its next start would get it, with the settings file as it is now. It prints nothing.
// Without a settings file, the command is nil.
func (s *Session) ParseAgain() (Command, error) {
	if s.settings.path == "" {
		return nil, nil
	}
	quiet := NewSession(nil, io.Discard, io.Discard, s.Env)
	quiet.Env = s.settings.env
	_, command, err := quiet.Parse(reflect.New(s.grammar).Interface(), s.settings.args)
	return command, err
}

// reread returns the settings with the file as it is now.
func (s *settings) reread() (*settings, error) {
	now := &settings{names: s.names, file: map[string]given{}}
	if err := now.readFile(s.path); err != nil {
		return nil, err
	}
	if len(now.faults) > 0 {
		return nil, errors.New(strings.Join(now.faults, "; "))
	}
	return now, nil
}

// changed returns the keys of the settings file whose values are not those with which the command was started.
func (s *settings) changed() (keys []string, err error) {
	if s.path == "" {
		return nil, nil
	}
	now, err := s.reread()
	if err != nil {
		return nil, err
	}
	for _, key := range slices.Sorted(maps.Keys(s.names)) {
		if !slices.Equal(s.file[key].texts, now.file[key].texts) && (key != addrFlag || !s.reloadsAddr) {
			keys = append(keys, key)
		}
	}
	return keys, nil
}

// Logger returns a log to stderr, as text or JSON.
func (s *Session) Logger() *slog.Logger {
	if s.JSON {
		return slog.New(slog.NewJSONHandler(s.Err, nil))
	}
	return slog.New(slog.NewTextHandler(s.Err, nil))
}

// HasCredentialFiles reports whether the connection uses a file, and so has something to reload.
func (c *Connection) HasCredentialFiles() bool { return c.TLSCA != "" || c.APITokenFile != "" }
