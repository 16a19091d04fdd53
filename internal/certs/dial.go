package certs

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/keyquorum/keyquorum/internal/conns"
	"github.com/keyquorum/keyquorum/internal/identity"
)

// Dialer returns a function that connects with dial, and then as Dial does.
func (s *Source) Dialer(dial conns.Dial, protocols ...string) conns.Dial {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, fmt.Errorf("connect by TLS: %w", err)
		}
		raw, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		c, err := s.Dial(ctx, raw, host, protocols...)
		if err != nil {
			return nil, fmt.Errorf("TLS with %s: %w", address, err)
		}
		return c, nil
	}
}

// Dial does the TLS handshake with the node at host over conn, as Client describes, with the latest certificates. protocols are offered by
// ALPN (RFC 7301). With HTTP/2, Dial waits until the node has accepted this side's certificate. If Dial fails, it has closed conn, and
// the error is as Explain returns it.
func (s *Source) Dial(ctx context.Context, conn net.Conn, host string, protocols ...string) (*tls.Conn, error) {
	s.reloadIfDue(ctx)
	config := s.Client(host)
	config.NextProtos = protocols
	peeked := &peekedConn{Conn: conn}
	secured := tls.Client(peeked, config)
	err := secured.HandshakeContext(ctx)
	if err == nil && secured.ConnectionState().NegotiatedProtocol == "h2" {
		err = peeked.awaitAnswer(secured)
	}
	if err != nil {
		_ = conn.Close()
		return nil, s.Explain(err)
	}
	return secured, nil
}

const (
	// answerTimeout is how long Dial waits for the first record after the handshake. A node that sends none is accepted.
	answerTimeout = time.Second
	// recordHeader is the length of a TLS record's header. alertRecord is the length of an alert after it: two bytes, one for the
	// type, and 16 for authentication (RFC 8446, 5.2). A frame of HTTP/2 is longer.
	recordHeader, alertRecord = 5, 19
)

// peekedConn is the connection below TLS, of which some bytes have been read already.
type peekedConn struct {
	net.Conn
	peeked []byte
}

// Read returns those bytes first.
func (c *peekedConn) Read(b []byte) (int, error) {
	if len(c.peeked) == 0 {
		return c.Conn.Read(b)
	}
	n := copy(b, c.peeked)
	c.peeked = c.peeked[n:]
	return n, nil
}

// awaitAnswer waits for the node's first record after the handshake, and returns an error if that is an alert. With TLS
// 1.3, this is when a node refuses a client's certificate. If a request were sent earlier, its error would not show
// whether the node had received it.
func (c *peekedConn) awaitAnswer(secured *tls.Conn) error {
	if err := c.SetReadDeadline(time.Now().Add(answerTimeout)); err != nil {
		return err
	}
	header := make([]byte, recordHeader)
	n, err := io.ReadFull(c.Conn, header)
	c.peeked = header[:n]
	switch timeout, ok := errors.AsType[net.Error](err); {
	case ok && timeout.Timeout():
	case err != nil:
		return fmt.Errorf("the node closed the connection after the handshake: %w", err)
	case binary.BigEndian.Uint16(header[recordHeader-2:]) == alertRecord:
		_, err := secured.Read(make([]byte, 1))
		return err
	}
	return c.SetReadDeadline(time.Time{})
}

// HandshakeError means that TLS failed before a request was sent.
type HandshakeError struct {
	// Reason says what is wrong, for whoever can correct it.
	Reason string
	err    error
}

// Error returns the reason.
func (e *HandshakeError) Error() string { return e.Reason }

// Unwrap returns the error of TLS.
func (e *HandshakeError) Unwrap() error { return e.err }

// Explain returns a *HandshakeError if err says that a handshake failed, and otherwise err. Errors of reading and writing can say so too:
// see awaitAnswer.
func (s *Source) Explain(err error) error {
	if _, done := errors.AsType[*HandshakeError](err); done {
		return err
	}
	reason := s.reason(err)
	if reason == "" {
		return err
	}
	if fault := *s.fault.Load(); fault != nil {
		reason += "; the local certificate files are invalid, so older certificates were used: " + fault.Error()
	}
	return &HandshakeError{reason, err}
}

const noTLS13 = "the node does not speak TLS 1.3: is there a Keyquorum node at this address?"

// reason returns why a handshake failed, or "" for other errors.
func (s *Source) reason(err error) string {
	if record, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		if string(record.RecordHeader[:]) == "HTTP/" {
			return "the node speaks plain HTTP, not TLS: is that the address of its probes, or is its TLS off?"
		}
		return "the server does not speak TLS: is there a Keyquorum node at this address?"
	}
	if refused, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return "the node's certificate is not accepted: " + s.whyNotAccepted(refused.Err)
	}
	if errors.Is(err, errNotNode) || errors.Is(err, identity.ErrNoIdentity) {
		return "the server is not a node of a cluster: " + err.Error()
	}
	if remote, ok := errors.AsType[*net.OpError](err); ok && remote.Op == "remote error" {
		return s.alertReason(remote.Err.Error())
	}
	if strings.HasPrefix(err.Error(), "tls: server selected unsupported protocol version") { // it has no type
		return noTLS13
	}
	return ""
}

func (s *Source) whyNotAccepted(err error) string {
	if name, ok := errors.AsType[x509.HostnameError](err); ok {
		return fmt.Sprintf("it is not for %s, but for %s", name.Host, hosts(name.Certificate))
	}
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "no CA in " + s.files.CA + " has signed it"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok {
		if expired := checkTime(invalid.Cert, s.now()); invalid.Reason == x509.Expired && expired != nil {
			return "it, or the CA that signed it, " + expired.Error()
		}
		if invalid.Reason == x509.IncompatibleUsage {
			return "it is not a server certificate: is it a client's?"
		}
	}
	return err.Error()
}

// hosts returns the hosts that a certificate is valid for.
func hosts(cert *x509.Certificate) string {
	list := slices.Clone(cert.DNSNames)
	for _, ip := range cert.IPAddresses {
		list = append(list, ip.String())
	}
	if len(list) == 0 {
		return "no host: is it a client's?"
	}
	return strings.Join(list, ", ")
}

// The alerts by which a server ends a handshake (RFC 8446, 6.2).
const (
	handshakeFailure    tls.AlertError = 40
	protocolVersion     tls.AlertError = 70
	certificateRequired tls.AlertError = 116
)

// badCertificate are the alerts about a certificate that was shown: bad, unsupported, revoked, expired, unknown fault, unknown CA, access
// denied.
var badCertificate = []tls.AlertError{42, 43, 44, 45, 46, 48, 49}

// alertReason returns why a node ended the handshake with an alert, or "" for other alerts. It gets the text because the error's type is
// private to crypto/tls.
func (s *Source) alertReason(text string) string {
	is := func(alert tls.AlertError) bool { return alert.Error() == text }
	switch {
	case is(protocolVersion):
		return noTLS13
	case is(certificateRequired):
		return "the node requires a client certificate, and this side has none"
	case is(handshakeFailure):
		return "the node refused the handshake"
	case slices.ContainsFunc(badCertificate, is):
		return "the node does not accept this side's certificate (" + text + "): " + s.ownFault()
	}
	return ""
}

// ownFault returns what is wrong with this process's certificate, as far as it can tell.
func (s *Source) ownFault() string {
	cert := s.Certificate()
	if cert == nil {
		return "there is none"
	}
	if err := checkTime(cert, s.now()); err != nil {
		return "it " + err.Error()
	}
	if _, err := identity.OfCertificate(cert); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("it is valid until %s here; does the node trust the CA that signed it? The node's log says more", date(cert.NotAfter))
}
