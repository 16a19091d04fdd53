package gateway

import (
	"cmp"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/json"
	"errors"
	"maps"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"github.com/keyquorum/keyquorum/client"
)

// ServeApp serves the application API, which offers the Go client's calls to other languages: see
// docs/reference/application-api.md. It can log in as anyone, so it needs a listener of its own.
func (g *Gateway) ServeApp(w http.ResponseWriter, r *http.Request) { g.serve(w, r, g.routeApp) }

func (g *Gateway) routeApp(w http.ResponseWriter, r *http.Request) string {
	if why := g.distrust(r); why != "" {
		g.log.warn(why, refusedMessage, "status", http.StatusUnauthorized, "error", why)
		w.Header().Set("WWW-Authenticate", "Bearer")
		(&appError{status: http.StatusUnauthorized, Code: "unauthenticated", Message: why}).send(w)
		return "other"
	}
	call, known := appCalls[r.URL.Path]
	switch {
	case !known && r.Method == http.MethodGet:
		return g.routeProbe(w, r)
	case !known || r.Method != http.MethodPost:
		invalidField("", "send POST to one of "+strings.Join(slices.Sorted(maps.Keys(appCalls)), ", ")).send(w)
		return "other"
	}
	if err := g.callApp(w, r, call); err != nil {
		asAppError(err).send(w)
	}
	return r.URL.Path
}

// distrust returns why a request may not use the application API; empty if it may. Browsers are refused even with the
// secret, so that nobody builds a page that has it.
func (g *Gateway) distrust(r *http.Request) string {
	_, isSocket := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr)
	secret, isBearer := strings.CutPrefix(r.Header.Get("Authorization"), "Bearer ")
	switch {
	case r.Header["Origin"] != nil || r.Header["Sec-Fetch-Site"] != nil:
		return "the application API refuses browsers: call it from your server, without Origin and Sec-Fetch-Site"
	case !isSocket && !isThisMachine(r.Host):
		return "the application API refuses other host names: ask for 127.0.0.1 or localhost"
	case !isBearer || !g.appSecret.Load().matches(secret):
		return `the secret is missing or wrong: send "Authorization: Bearer" with the value of ` + AppSecretVariable
	}
	return ""
}

// matches takes the same time for every wrong text of one length. Nothing matches nil.
func (h *secretHash) matches(text string) bool {
	got := sha256.Sum256([]byte(text))
	return h != nil && subtle.ConstantTimeCompare(got[:], h[:]) == 1
}

func (g *Gateway) callApp(w http.ResponseWriter, r *http.Request, call appCall) error {
	req := &appRequest{gateway: g, w: w, r: r}
	err := req.read(call)
	if err != nil {
		return err
	}
	if req.kq, err = g.clients.get(req.realm()); err != nil {
		return err
	}
	return call.serve(req)
}

// verifying returns a call that verifies the field token before serve.
func verifying(serve func(*appRequest) error) func(*appRequest) error {
	return func(q *appRequest) (err error) {
		if q.verified, err = q.kq.Verify(q.r.Context(), q.token); err != nil {
			return err
		}
		return serve(q)
	}
}

// sendJSON responds with a Content-Length, so that callers need not read chunks.
func sendJSON[T any](w http.ResponseWriter, status int, body T) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(text)))
	w.WriteHeader(status)
	_, _ = w.Write(text) // the caller has left
	return nil
}

// appError is an error as the application API reports it.
type appError struct {
	status  int
	Code    string `json:"code"`
	Message string `json:"message"`
	Field   string `json:"field,omitempty"`
}

func (e *appError) Error() string { return e.Message }

func (e *appError) send(w http.ResponseWriter) {
	if e.status == http.StatusServiceUnavailable {
		w.Header().Set("Retry-After", "1")
	}
	_ = sendJSON(w, e.status, map[string]*appError{"error": e}) // strings can be encoded
}

func invalidField(field, why string) *appError {
	return &appError{
		status: http.StatusBadRequest, Code: appCodes[http.StatusBadRequest],
		Message: cmp.Or(field, "request") + ": " + why, Field: field,
	}
}

var (
	appCodes = map[int]string{
		http.StatusBadRequest: "invalid_argument", http.StatusUnauthorized: "invalid_token",
		http.StatusInternalServerError: "misconfigured", http.StatusServiceUnavailable: "unavailable",
	}
	// appFields has the fields that the client or the nodes know by another name.
	appFields = map[string]string{"Audience": "audience", "audience[0]": "audience", "CookieName": "cookieName", "max": "maxAge"}
)

func asAppError(err error) *appError {
	if e, ok := errors.AsType[*appError](err); ok {
		return e
	}
	e := &appError{status: client.HTTPStatus(err), Message: err.Error()}
	if isWatchLimit(err) || errors.Is(err, errDraining) {
		e.status = http.StatusServiceUnavailable
	}
	if cause, ok := errors.AsType[*client.Error](err); ok && cause.Field != "" {
		e.Field = cmp.Or(appFields[cause.Field], cause.Field)
		e.Message = strings.Replace(e.Message, cause.Field+": ", e.Field+": ", 1)
	}
	e.Code = appCodes[e.status]
	return e
}
