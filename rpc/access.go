package rpc

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect"

	"github.com/keyquorum/keyquorum/fsm"
	"github.com/keyquorum/keyquorum/internal/fault"
	"github.com/keyquorum/keyquorum/internal/identity"
	"github.com/keyquorum/keyquorum/internal/refusal"
)

// caller is who sent a request, as far as that is known.
type caller struct {
	// actor is the caller's name in audit records: "cert:NAME", "token:ID" or "anonymous".
	actor string
	// name is the one in the certificate, if there is one.
	name  string
	roles []identity.Role
	// limits are those of the caller's API token.
	limits fsm.Limits
	// until is when the certificate expires; zero if there is none.
	until time.Time
}

// anonymous is every caller if there is no access control.
var anonymous = &caller{actor: "anonymous", roles: anyRole}

// hasAPIToken reports whether an API token identifies the caller.
func (c *caller) hasAPIToken() bool { return strings.HasPrefix(c.actor, fsm.APITokenActor("")) }

// may reports whether the caller has one of the roles.
func (c *caller) may(roles []identity.Role) bool {
	return slices.ContainsFunc(roles, func(r identity.Role) bool { return slices.Contains(c.roles, r) })
}

// known reports whether the caller has shown who it is.
func (c *caller) known() bool { return c != anonymous }

// expired reports whether the certificate has expired since the connection was made.
func (c *caller) expired() bool { return !c.until.IsZero() && time.Now().After(c.until) }

// access decides who a caller is, and what it may do.
type access struct {
	// hosts are Config's, in lower case.
	hosts   []string
	refused *refusal.Log
	// bearer returns the holder of an API token; nil if there is no access control.
	bearer func(ctx context.Context, token string) (Bearer, error)
}

func newAccess(cfg Config) access {
	a := access{refused: cfg.Refused}
	for _, host := range cfg.Hosts {
		a.hosts = append(a.hosts, plainHost(host))
	}
	return a
}

// plainHost returns the host of HOST or HOST:PORT for comparisons: in lower case, without brackets and the last dot.
func plainHost(address string) string {
	return strings.ToLower(strings.TrimSuffix(strings.Trim(host(address), "[]"), "."))
}

// checkHost refuses a request without TLS if the name in it is not one of this node's. Otherwise a web page could let its own name
// point to this node (DNS rebinding), and then send requests from a browser and read the answers. With TLS, the certificate
// prevents that.
func (a access) checkHost(r *http.Request) error {
	if r.TLS != nil {
		return nil
	}
	host := plainHost(r.Host)
	if _, err := netip.ParseAddr(host); err == nil || r.Host == "" || host == "localhost" || slices.Contains(a.hosts, host) {
		return nil
	}
	return fmt.Errorf("%w: %q is not a name of this node. Without TLS, use its IP address or localhost, or start it with \"keyquorum serve --allow-host\"",
		errHost, host)
}

// errHost means that a request without TLS was for a name that is not this node's.
var errHost = fmt.Errorf("%w: wrong host", fault.ErrPermissionDenied)

// authorize returns who sent a request. It fails if the caller has none of the roles.
func (a access) authorize(r *http.Request, roles []identity.Role) (*caller, *connect.Error) {
	who, err := a.check(r, roles)
	if err == nil {
		return who, nil
	}
	if kind := refusalKind(r, err); kind != "" {
		a.refused.Note(kind, r.RemoteAddr, err.Error())
	}
	return who, wireError(err)
}

func (a access) check(r *http.Request, roles []identity.Role) (*caller, error) {
	if err := a.checkHost(r); err != nil {
		return nil, err
	}
	if a.bearer == nil {
		return anonymous, nil
	}
	who, err := a.identify(r)
	if err != nil {
		return nil, err
	}
	if !who.may(roles) {
		return who, fmt.Errorf("%w: this needs one of the roles %s, and %s has %s", fault.ErrPermissionDenied, roles, who.actor, who.roles)
	}
	return who, nil
}

// refusalKind returns why a caller was refused; empty if this node could not tell who it is.
func refusalKind(r *http.Request, err error) refusal.Kind {
	switch {
	case errors.Is(err, errHost):
		return refusal.Host
	case errors.Is(err, fault.ErrPermissionDenied):
		return refusal.Role
	case !errors.Is(err, fault.ErrUnauthenticated):
		return ""
	case len(r.Header["Authorization"]) > 0:
		return refusal.APIToken
	case r.TLS != nil && len(r.TLS.PeerCertificates) > 0:
		return refusal.Certificate
	}
	return refusal.NoCredentials
}

// identify returns the holder of the request's API token, or if it has none, the holder of the connection's certificate.
func (a access) identify(r *http.Request) (*caller, error) {
	if header := r.Header["Authorization"]; len(header) > 0 {
		return a.callerByToken(r.Context(), header)
	}
	if r.TLS == nil || len(r.TLS.PeerCertificates) == 0 {
		return nil, fmt.Errorf("%w: use a client certificate, or an API token (Authorization: Bearer …)", fault.ErrUnauthenticated)
	}
	return callerByCertificate(r.Context(), r.TLS)
}

func (a access) callerByToken(ctx context.Context, header []string) (*caller, error) {
	scheme, token, _ := strings.Cut(header[0], " ")
	if len(header) > 1 || !strings.EqualFold(scheme, "Bearer") {
		return nil, fmt.Errorf("%w: Authorization: must be \"Bearer\" and one API token", fault.ErrUnauthenticated)
	}
	held, err := a.bearer(ctx, token)
	if err != nil {
		return nil, err
	}
	return &caller{actor: fsm.APITokenActor(held.ID), roles: held.Roles, limits: held.Limits}, nil
}

// connCaller is the context key of a connection's *atomic.Pointer[caller], so that its certificate is read once and not for each
// request.
type connCaller struct{}

// withConnCaller is a server's ConnContext.
func withConnCaller(ctx context.Context, _ net.Conn) context.Context {
	return context.WithValue(ctx, connCaller{}, new(atomic.Pointer[caller]))
}

// gracePeriod is how long a connection may be used after its certificate has expired. The first answer in that time closes the
// connection in an orderly way, so a caller that has a new certificate by then is never refused.
const gracePeriod = time.Minute

// callerByCertificate returns the holder of a connection's certificate, which was verified when the connection was made.
func callerByCertificate(ctx context.Context, state *tls.ConnectionState) (*caller, error) {
	cache, ok := ctx.Value(connCaller{}).(*atomic.Pointer[caller])
	if !ok {
		cache = new(atomic.Pointer[caller])
	}
	who := cache.Load()
	if who == nil {
		id, err := identity.OfCertificate(state.PeerCertificates[0])
		if err != nil {
			return nil, fmt.Errorf("%w: %w", fault.ErrUnauthenticated, err)
		}
		who = &caller{actor: actorOf(id.Name), name: id.Name, roles: id.Roles, until: state.PeerCertificates[0].NotAfter}
		cache.Store(who)
	}
	if time.Since(who.until) > gracePeriod {
		return nil, fmt.Errorf("%w: the certificate of this connection has expired: connect again", fault.ErrUnauthenticated)
	}
	return who, nil
}

// maxActor is the longest name of an actor in an audit record, in bytes.
const maxActor = 256

// actorOf returns the name of a certificate's holder for audit records. If it is too long, it is cut, and a hash of the whole name
// follows.
func actorOf(name string) string {
	actor := "cert:" + name
	if len(actor) <= maxActor {
		return actor
	}
	sum := sha256.Sum256([]byte(name))
	mark := fmt.Sprintf("…%x", sum[:16])
	return strings.ToValidUTF8(actor[:maxActor-len(mark)], "") + mark
}

// challengeHeader tells a caller how to authenticate (RFC 9110, 11.6.1).
func challengeHeader(h http.Header, err *connect.Error) {
	if err.Code() == connect.CodeUnauthenticated {
		h.Set("WWW-Authenticate", `Bearer realm="keyquorum"`)
	}
}
