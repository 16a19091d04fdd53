package provision

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/pace"
)

// keepRenewing checks every minute, because a corrected clock or a resumed machine can make a certificate invalid at
// any moment.
func (d *startDir) keepRenewing(ctx context.Context, log *slog.Logger) error {
	for pace.Sleep(ctx, time.Minute) {
		d.renew(log)
	}
	return ctx.Err()
}

// renew replaces the certificates of the node and the operator when they are due. The node reloads its own.
func (d *startDir) renew(log *slog.Logger) {
	quiet := time.Since(d.warned) < time.Hour
	for _, holder := range []string{firstNode, operatorFolder} {
		path := d.in(holder, leafCert)
		if !exists(path) { // the operator's folder may be on another machine
			continue
		}
		if renewed, err := d.renewCertificate(holder); err != nil && !quiet {
			d.warned = time.Now()
			log.Warn("cannot renew a certificate", "file", path, "error", err)
		} else if renewed {
			log.Info("renewed a certificate", "file", path)
		}
	}
}

func (d *startDir) renewCertificate(holder string, hosts ...string) (bool, error) {
	renewed, err := certs.Renew(d.in(holder, leafCert), d.in(rootFolder), hosts...)
	if key := d.in(rootFolder, certs.CAKeyFile); errors.Is(err, fs.ErrNotExist) && !exists(key) {
		err = fmt.Errorf(`%s is missing: put it back, or run "keyquorum cert" where it is`, key)
	}
	return renewed, err
}
