package main

import (
	"io"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/rpm"
)

func (t target) writeDeb(w io.Writer) error { return t.writePackage(w, "deb", deb.Default) }

func (t target) writeRPM(w io.Writer) error { return t.writePackage(w, "rpm", rpm.DefaultRPM) }

func (t target) writePackage(w io.Writer, format string, packager nfpm.Packager) error {
	variables := map[string]string{
		"ARCH":     t.arch,
		"VERSION":  packageVersion(t.version, t.time),
		"STAGE":    t.stage,
		"BINARY":   t.staged(t.binary),
		"LICENSES": t.staged(t.licenses),
	}
	config, err := nfpm.ParseFileWithEnvMapping("deploy/packages/nfpm.yaml", func(name string) string {
		return variables[name]
	})
	if err != nil {
		return err
	}
	info, err := config.Get(format)
	if err != nil {
		return err
	}
	info.MTime = t.time
	return packager.Package(nfpm.WithDefaults(info), w)
}
