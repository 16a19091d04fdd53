package certs_test

import (
	"crypto/tls"
	"crypto/x509"
	"strings"
	"testing"
	"time"

	"github.com/keyquorum/keyquorum/internal/certs"
	"github.com/keyquorum/keyquorum/internal/identity"
)

func wantWarning(t *testing.T, s *certs.Source, about string, want bool) {
	t.Helper()
	if got := s.Warnings(); strings.Contains(strings.Join(got, "\n"), about) != want {
		t.Errorf("warnings %q; want one about %s: %v", got, about, want)
	}
}

func TestTheWarningPeriodDependsOnTheLifetime(t *testing.T) {
	const day = 24 * time.Hour
	for _, c := range []struct {
		life, left time.Duration
		warns      bool
	}{
		{365 * day, 31 * day, false},
		{365 * day, 29 * day, true},
		{day, 8 * time.Hour, false},
		{day, 5 * time.Hour, true},
		{day, -time.Second, false},
	} {
		r := newRig(t)
		ca := r.ca()
		leaf, err := ca.Issue(certs.Request{Name: "n1", Hosts: []string{"n1"}, ValidFor: c.life})
		must(t, err)
		files := r.files(leaf, ca)
		s := r.open(files)
		r.setTime(leaf.Certificate().NotAfter.Add(-c.left))
		wantWarning(t, s, files.Certificate, c.warns)
		wantWarning(t, s, files.CA, false)
		if err := s.Expired(); (err != nil) != (c.left < 0) {
			t.Errorf("with %v left: %v", c.left, err)
		}
		r.setTime(ca.Certificate().NotAfter.Add(-29 * day))
		wantWarning(t, s, files.CA, true)
	}
}

func TestANodeWarnsOfItsClientsCertificates(t *testing.T) {
	const day = 24 * time.Hour
	r := newRig(t)
	ca := r.ca()
	s := r.source(r.node(ca, "n1"), ca)
	connect := func(name string, life time.Duration) {
		leaf, err := ca.Issue(certs.Request{Name: name, Roles: []identity.Role{identity.Verifier}, ValidFor: life})
		must(t, err)
		state := tls.ConnectionState{PeerCertificates: []*x509.Certificate{leaf.Certificate()}}
		must(t, s.Server(certs.Anyone).VerifyConnection(state))
	}
	connect("shop", 20*day)
	connect("retired", 20*day)
	wantWarning(t, s, `"shop"`, false)
	r.setTime(r.time().Add(18 * day))
	connect("daily", day)
	r.setTime(r.time().Add(23 * time.Hour))
	wantWarning(t, s, `"shop"`, true)
	wantWarning(t, s, `"daily"`, false)
	connect("shop", 20*day)
	wantWarning(t, s, `"shop"`, false)
	r.setTime(r.time().Add(2 * day))
	wantWarning(t, s, `"retired"`, false)
}
