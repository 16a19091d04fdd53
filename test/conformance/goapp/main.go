// Goapp is the conformance application for Go. It has no passwords, and uses only the client's public API.
package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/client"
)

func main() {
	fmt.Fprintln(os.Stderr, serve(os.Args[1]))
	os.Exit(1)
}

func serve(port string) error {
	config := client.FromEnv()
	config.Audience = os.Getenv("AUDIENCE")
	config.Grace, _ = time.ParseDuration(os.Getenv("GRACE")) // zero, the default, if it is not set
	kq, err := client.New(config)
	if err != nil {
		return err
	}
	defer kq.Close()
	a := &app{kq: kq}
	mux := http.NewServeMux()
	mux.Handle("GET /csrf", route(func(http.ResponseWriter, *http.Request) (object, error) { return object{"token": ""}, nil }))
	mux.Handle("GET /public", kq.Optional(route(public)))
	mux.Handle("GET /me", kq.Require(route(me)))
	mux.Handle("GET /slow", kq.Require(route(me)))
	mux.Handle("GET /strict", kq.WithGrace(client.GraceNever).Require(route(me)))
	mux.Handle("POST /search", kq.WithGrace(client.GraceForAllMethods).Require(route(me)))
	mux.Handle("GET /recent", kq.RequireRecent(5*time.Minute, route(me)))
	mux.Handle("GET /bound", kq.RequireBound(route(me)))
	mux.Handle("POST /login", kq.Optional(route(a.logIn)))
	mux.Handle("POST /logout", route(a.logOut))
	mux.Handle("POST /password", kq.Require(route(a.changePassword)))
	mux.Handle("POST /role", route(a.setRole))
	mux.Handle("GET /devices", kq.Require(route(a.devices)))
	mux.Handle("POST /devices/end", kq.Require(route(a.endDevice)))
	mux.Handle("POST /devices/end-others", kq.Require(route(a.endOthers)))
	mux.Handle("GET /events", kq.Require(http.HandlerFunc(a.events)))
	handler := hurried(kq.ServeBinding(http.NewCrossOriginProtection().Handler(mux)))
	server := http.Server{Addr: "127.0.0.1:" + port, Handler: handler, ReadHeaderTimeout: time.Minute}
	return server.ListenAndServe()
}

// hurried limits the wait for the cluster to TIMEOUT, if that is set, as the gateway's --timeout does.
func hurried(next http.Handler) http.Handler {
	limit, err := time.ParseDuration(os.Getenv("TIMEOUT"))
	if err != nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/events" { // a stream lasts longer
			ctx, cancel := context.WithTimeout(r.Context(), limit)
			defer cancel()
			r = r.WithContext(ctx)
		}
		next.ServeHTTP(w, r)
	})
}

type app struct {
	kq    *client.Client
	roles sync.Map // by user
}

type claims struct {
	Role string `json:"role"`
}

type object map[string]any

var errBanned = errors.New("the user is banned")

// route answers with a JSON object, or with the status of an error.
type route func(http.ResponseWriter, *http.Request) (object, error)

func (f route) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	switch answer, err := f(w, r); {
	case errors.Is(err, errBanned):
		http.Error(w, err.Error(), http.StatusForbidden)
	case err != nil:
		http.Error(w, err.Error(), client.HTTPStatus(err))
	default:
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer) // the browser has gone
	}
}

// passGate waits until the suite answers at the request's gate, if it has one.
func passGate(r *http.Request) error {
	gate := r.FormValue("gate")
	if gate == "" {
		return nil
	}
	req, err := http.NewRequestWithContext(r.Context(), http.MethodGet, gate, http.NoBody)
	if err != nil {
		return err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	return res.Body.Close()
}

func public(_ http.ResponseWriter, r *http.Request) (object, error) {
	if v := client.FromContext(r.Context()); v != nil {
		return object{"user": v.User, "inGrace": v.InGrace}, nil
	}
	return object{"user": nil}, nil
}

func me(w http.ResponseWriter, r *http.Request) (object, error) {
	w.Header().Set("Cache-Control", "public, max-age=60")
	w.Header().Set("CDN-Cache-Control", "max-age=60")
	w.Header().Set("Surrogate-Control", "max-age=60")
	var c claims
	v := client.FromContext(r.Context())
	err := errors.Join(passGate(r), v.Claims(&c))
	return object{
		"user": v.User, "session": v.Session, "role": c.Role, "inGrace": v.InGrace, "loggedInAt": v.LoggedInAt, "bound": v.Bound,
	}, err
}

// claimsOf reads a user's role. Its first call then waits at the request's gate.
func (a *app) claimsOf(user string, r *http.Request) client.LoginOption {
	gate := sync.OnceValue(func() error { return passGate(r) })
	return client.CheckedClaims(func(context.Context) (any, error) {
		stored, _ := a.roles.Load(user)
		role, _ := stored.(string)
		if role == "banned" {
			return nil, errBanned
		}
		return claims{cmp.Or(role, "member")}, gate()
	})
}

func (a *app) logIn(w http.ResponseWriter, r *http.Request) (object, error) {
	user := r.FormValue("user")
	options := []client.LoginOption{a.claimsOf(user, r), client.RememberMe(r.FormValue("remember") != "0")}
	if ttl, err := time.ParseDuration(r.FormValue("ttl") + "s"); err == nil {
		options = append(options, client.LoginTTL(ttl))
	}
	_, err := a.kq.LoginBrowser(w, r, user, options...)
	return object{}, err
}

func (a *app) logOut(w http.ResponseWriter, r *http.Request) (object, error) {
	res, err := a.kq.LogoutBrowser(w, r)
	return object{"sessions": res.Sessions, "note": res.Note}, err
}

func (a *app) changePassword(w http.ResponseWriter, r *http.Request) (object, error) {
	user := client.FromContext(r.Context()).User
	_, err := a.kq.RestartLogin(w, r, user, a.claimsOf(user, r))
	return object{}, err
}

func (a *app) setRole(_ http.ResponseWriter, r *http.Request) (object, error) {
	user, role := r.FormValue("user"), r.FormValue("role")
	a.roles.Store(user, role)
	if r.FormValue("push") != "1" {
		return object{}, nil
	}
	res, err := a.kq.SetClaims(r.Context(), user, claims{role})
	note := ""
	if res != (client.ClaimsResult{Sessions: res.Sessions}) {
		note = fmt.Sprintf("%d sessions of another audience are left out: %+v", res.OtherAudienceSessions, res)
	}
	return object{"sessions": res.Sessions, "note": note}, err
}

func (a *app) devices(_ http.ResponseWriter, r *http.Request) (object, error) {
	all, err := a.kq.Devices(r.Context(), client.FromContext(r.Context()))
	list := make([]object, len(all))
	for i, d := range all {
		list[i] = object{"session": d.ID, "label": d.Label, "current": d.Current, "bound": d.Bound}
	}
	return object{"devices": list}, err
}

func (a *app) endDevice(_ http.ResponseWriter, r *http.Request) (object, error) {
	return object{}, a.kq.RevokeSession(r.Context(), client.FromContext(r.Context()).User, r.FormValue("session"))
}

func (a *app) endOthers(_ http.ResponseWriter, r *http.Request) (object, error) {
	return object{}, a.kq.LogoutOthers(r.Context(), client.FromContext(r.Context()))
}

func (a *app) events(w http.ResponseWriter, r *http.Request) {
	watched, stop := a.kq.Watch(r.Context(), client.FromContext(r.Context()))
	defer stop()
	if err := context.Cause(watched); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.Header().Set("Content-Type", "text/event-stream")
	fmt.Fprint(w, "data: open\n\n")
	if http.NewResponseController(w).Flush() == nil {
		<-watched.Done()
	}
}
