package rpc

import (
	"net/http"
	"net/url"
	"sync"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/proto"

	"github.com/keyquorum/keyquorum/internal/compat/oldapi"
)

// alias serves a route of 0.0.1 with one of today's procedures. Only the codecs differ.
type alias struct {
	procedure string
	// services is built on first use, because most nodes never need it.
	services func() http.Handler
}

// aliases has the aliases by path.
type aliases map[string]alias

func newAliases(services Services, g *guard) aliases {
	all := make(aliases)
	for route, procedure := range oldapi.Routes {
		all[string(route)] = alias{procedure, sync.OnceValue(func() http.Handler {
			notFound := connect.WithInterceptors(connect.UnaryInterceptorFunc(oldapi.NotFound))
			opts := []connect.HandlerOption{notFound, options(g)}
			for _, c := range codecs {
				opts = append(opts, connect.WithCodec(c.translating(route)))
			}
			mux := http.NewServeMux()
			services.mount(mux, connect.WithHandlerOptions(opts...))
			return mux
		})}
	}
	return all
}

// redirect points a request at today's procedure, and returns its handler. It returns nil if the path is no alias.
func (all aliases) redirect(r *http.Request) http.Handler {
	a, ok := all[r.URL.Path]
	if !ok {
		return nil
	}
	r.URL = &url.URL{Path: a.procedure}
	return a.services()
}

// translating returns a codec that reads and writes the messages of an old route.
func (c codec) translating(route oldapi.Route) codec {
	return codec{
		name:   c.name,
		encode: func(dst []byte, m proto.Message) ([]byte, error) { return c.encode(dst, route.Response(m)) },
		decode: func(body []byte, m proto.Message) error { return route.Request(c.decode, body, m) },
	}
}
