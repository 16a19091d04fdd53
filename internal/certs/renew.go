package certs

import (
	"crypto/rand"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"github.com/keyquorum/keyquorum/internal/plainfile"
)

// Renew replaces the certificate at path if it is not valid now, has less than a third of its lifetime left, or lacks
// one of hosts. Only then does it need the CA in caDir, which must have signed the certificate.
//
// The new certificate is valid for a year, or until the CA expires. It keeps the key, so only one file changes, and
// neither a crash nor a concurrent reader can see a mismatched pair.
func Renew(path, caDir string, hosts ...string) (renewed bool, err error) {
	_, chain, err := readCertificates(path)
	if err != nil {
		return false, err
	}
	old, now := chain[0], time.Now()
	moved := slices.ContainsFunc(hosts, func(host string) bool { return old.VerifyHostname(host) != nil })
	usable := !moved && checkTime(old, now) == nil
	if usable && old.NotAfter.Sub(now) > old.NotAfter.Sub(old.NotBefore)/3 {
		return false, nil
	}
	ca, err := OpenCA(caDir, nil)
	if err != nil {
		return false, err
	}
	if old.CheckSignatureFrom(ca.own.cert) != nil {
		return false, fmt.Errorf("the CA in %s did not sign %s", caDir, path)
	}
	end := ca.own.cert.NotAfter
	if err := checkTime(ca.own.cert, now); err != nil {
		return false, fmt.Errorf("the certificate of the CA in %s %w", caDir, err)
	}
	if usable && !end.After(old.NotAfter) {
		return false, fmt.Errorf("the CA in %s expires at %s: change the CA", caDir, date(end))
	}
	t := newTemplate(now, min(year, end.Sub(now)))
	t.Subject, t.URIs, t.KeyUsage, t.ExtKeyUsage = old.Subject, old.URIs, old.KeyUsage, old.ExtKeyUsage
	if moved {
		addHosts(t, hosts)
	} else {
		t.DNSNames, t.IPAddresses = old.DNSNames, old.IPAddresses
	}
	der, err := x509.CreateCertificate(rand.Reader, t, ca.own.cert, old.PublicKey, ca.own.key())
	if err != nil {
		return false, fmt.Errorf("make a certificate: %w", err)
	}
	err = plainfile.Replace(path, EncodeCertificate(&x509.Certificate{Raw: der}))
	return err == nil, err
}
