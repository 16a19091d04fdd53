package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

// logInterval is the minimum time between two log lines of one kind.
const logInterval = 10 * time.Second

// failureLog logs failed calls. Each kind has its own throttle, so that users' bad input cannot hide an outage.
type failureLog struct {
	notes noteThrottle

	logger                       *slog.Logger
	unavailable, invalid, denied rate.Sometimes
	uncached, unrefreshed        rate.Sometimes
	unadopted, unbound           rate.Sometimes
	// hasBound is set once a browser's proof has arrived, which shows that nothing is in its way.
	hasBound atomic.Bool
	// offers counts the offers of binding, and hasRegistration is set once a browser has answered one.
	offers          atomic.Uint64
	hasRegistration atomic.Bool
}

func newFailureLog(logger *slog.Logger) *failureLog {
	l := &failureLog{logger: cmp.Or(logger, slog.New(slog.DiscardHandler))}
	l.unavailable.Interval, l.invalid.Interval, l.denied.Interval = logInterval, logInterval, logInterval
	l.uncached.Interval, l.unrefreshed.Interval, l.unadopted.Interval = logInterval, logInterval, logInterval
	l.unbound.Interval = logInterval
	return l
}

// notCaching logs why nodes have to verify every token.
func (l *failureLog) notCaching(reason string) {
	l.uncached.Do(func() { l.logger.Warn("keyquorum: verifications are not cached", "reason", reason) })
}

// notRefreshing logs why the middleware ignores a refresh cookie.
func (l *failureLog) notRefreshing(err error) {
	l.unrefreshed.Do(func() {
		l.logger.Warn("keyquorum: this service cannot use a refresh cookie; if that is intended, turn refreshing off",
			"error", err)
	})
}

// notBinding logs why a login could not offer binding. A node that is too old gives no reason.
func (l *failureLog) notBinding(ctx context.Context, warnings []string) {
	l.unbound.Do(func() {
		l.logger.WarnContext(ctx, "keyquorum: a login cannot be bound to its device", "reason",
			cmp.Or(strings.Join(warnings, "; "), `update all nodes, then run "keyquorum upgrade"`))
	})
}

// unansweredOffers is after how many offers of binding it is suspicious that no browser has registered.
const unansweredOffers = 100

// offered counts an offer of binding. If the router drops the registrations, only their absence shows it.
func (l *failureLog) offered(ctx context.Context) {
	if l.offers.Add(1) == unansweredOffers && !l.hasRegistration.Load() {
		l.logger.WarnContext(ctx, "keyquorum: no browser has answered this process's offers to bind a session: "+
			"unless none supports it or another process gets the answers, let your router or proxy pass "+BindingPath+
			" to Keyquorum; in Go, use ServeBinding", "offers", unansweredOffers)
	}
}

// mayNotBind logs what a registration at a subdomain needs. If that is missing, no later request would show it.
func (l *failureLog) mayNotBind(ctx context.Context, domain string) {
	const message = "keyquorum: no browser has bound its session here yet: for a login at a subdomain, list its origin in " +
		"the well-known file, and serve " + BindingPath + " outside of CSRF protection"
	if !l.hasBound.Load() && l.notes.allow(message) {
		l.logger.WarnContext(ctx, message, "file", "https://"+domain+"/.well-known/device-bound-sessions")
	}
}

// notAdopting logs why a valid legacy token counts as invalid.
func (l *failureLog) notAdopting(ctx context.Context, user string, err *Error) {
	if err.Field == "user" {
		user = "" // what is no name can be a token
	}
	l.unadopted.Do(func() {
		l.logger.WarnContext(ctx, "keyquorum: a valid legacy token cannot be adopted, so its user has to log in",
			"user", user, "error", err)
	})
}

// outage logs a call that has failed with ErrUnavailable.
func (l *failureLog) outage(ctx context.Context, err error) {
	l.unavailable.Do(func() { l.logger.WarnContext(ctx, "keyquorum: the cluster is unavailable", "error", err) })
}

// record logs err if an operator may have to act, and returns it.
func (l *failureLog) record(ctx context.Context, err error) error {
	if err == nil || errors.Is(ctx.Err(), context.Canceled) || errors.Is(err, errOutage) { // grace logs its outages
		return err
	}
	switch HTTPStatus(err) {
	case http.StatusServiceUnavailable:
		l.outage(ctx, err)
	case http.StatusBadRequest:
		l.invalid.Do(func() { l.logger.WarnContext(ctx, "keyquorum: a call has an invalid argument", "error", err) })
	case http.StatusInternalServerError:
		l.denied.Do(func() {
			l.logger.ErrorContext(ctx, "keyquorum: a call was refused: check credentials and settings", "error", err)
		})
	}
	return err
}
