package rpc

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/internal/refusal"
)

// MaxTimeout ends each request, also one whose caller set a later deadline or none.
const MaxTimeout = 30 * time.Second

// Config configures NewHandler and ProbeHandler.
type Config struct {
	// Services is required for NewHandler.
	Services Services
	// Name is the node's name, for audit records. Required with Bearer.
	Name string
	// Ready returns an error if the node cannot serve, and Live if its process should be restarted. Required.
	Ready, Live func() error
	// Bearer returns the holder of an API token. Its error wraps fault.ErrUnauthenticated if the token is not valid, and never
	// quotes the token. If Bearer is nil, there is no access control: everybody may do everything. Otherwise callers need a client
	// certificate that the server has verified, or an API token, and may do what their roles allow.
	Bearer func(ctx context.Context, token string) (Bearer, error)
	// MayBeMember reports whether a node with this name and id may be a member, as far as this node knows. Before the founding,
	// every node may. Required with Bearer.
	MayBeMember func(name, id string) bool
	// Logger gets a line for each request: at WARN or ERROR if the node failed, or else at DEBUG. No line has a token or claims.
	// slog.Default() if nil.
	Logger *slog.Logger
	// Registry gets the metrics of the requests, and is what /metrics shows. Required.
	Registry *prometheus.Registry
	Limits   Limits
	// Overload records requests that are refused because of Limits. It may be nil.
	Overload *Overload
	// Hosts are this node's names, as HOST or HOST:PORT. A request without TLS must be for one of them, for localhost, or for an IP
	// address. Only /livez and /readyz are answered under any name.
	Hosts []string
	// Refused counts and logs callers that are refused. It may be nil.
	Refused *refusal.Log
	// OmitProbes leaves /livez, /readyz and /metrics out of NewHandler, for a ProbeHandler at another address.
	OmitProbes bool
}

// Validate returns all that is wrong with c.
func (c Config) Validate() error {
	var faults []error
	if c.Ready == nil || c.Live == nil || c.Registry == nil {
		faults = append(faults, errors.New("rpc: Config.Ready, Config.Live or Config.Registry is missing"))
	}
	if c.Bearer != nil && (c.MayBeMember == nil || c.Name == "") {
		faults = append(faults, errors.New("rpc: Config.MayBeMember or Config.Name is missing"))
	}
	faults = append(faults, c.Limits.validate())
	return errors.Join(faults...)
}
