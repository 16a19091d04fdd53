package run

import (
	"context"

	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/cli"
	"github.com/keyquorum/keyquorum/internal/seal"
	"github.com/keyquorum/keyquorum/internal/server"
)

// settingsFile implements server.Source.
type settingsFile struct {
	session *cli.Session
	running *Serve
}

func (f settingsFile) Next(ctx context.Context) (server.Settings, *seal.Keyring, error) {
	command, err := f.session.ParseAgain()
	if err != nil {
		return server.Settings{}, nil, err
	}
	next, ok := command.(*Serve)
	if !ok {
		next = f.running
	}
	if next.Keyring == f.running.Keyring {
		return next.Settings, nil, nil
	}
	store, err := cli.OpenKeyring("keyring", next.Keyring)
	if err != nil {
		return server.Settings{}, nil, err
	}
	keyring, err := store.Load(ctx)
	return next.Settings, keyring, err
}
