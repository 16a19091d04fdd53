package gateway

import (
	"net/http"
	"net/url"

	"github.com/keyquorum/keyquorum/client"
)

// device returns the whole response to a browser's registration or refresh.
func (q *appRequest) device() error {
	target, err := url.ParseRequestURI(q.url)
	if err != nil || bindingEndpoint(target.Path) == "" {
		return invalidField("url", "must be a path that ends in "+registerPath+" or "+refreshPath+", with its query")
	}
	r, response := q.browser(), newBrowserResponse()
	r.Method, r.URL, r.Host = q.method, target, target.Host
	q.gateway.serveBinding(response, r, bindingEndpoint(target.Path), q.realm())
	return sendJSON(q.w, http.StatusOK, struct {
		Status  int         `json:"status"`
		Headers [][2]string `json:"headers"`
		Body    string      `json:"body"`
	}{response.status, response.lines(), string(response.body)})
}

// demand reports what Meets has done. It verifies the token with a guard, since only guards give grace.
func (q *appRequest) demand() error {
	var v *client.Verified
	bearer, response := q.browser(), newBrowserResponse()
	bearer.Header = http.Header{"Authorization": {"Bearer " + q.token}}
	q.gateway.cfg.guardOf(q.kq, q.grace).Require(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		v = client.FromContext(r.Context())
	})).ServeHTTP(response, bearer)

	var refusal *appRefusal
	r := q.browser().WithContext(client.NewContext(q.r.Context(), v))
	if v == nil || !q.kq.Meets(response, r, client.Demand{MaxAge: q.maxAge, Bound: q.bound}) {
		refusal = q.refusal(response)
	}
	return sendJSON(q.w, http.StatusOK, map[string]*appRefusal{"refusal": refusal})
}
