package gateway

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/keyquorum/keyquorum/client"
	"github.com/keyquorum/keyquorum/cmd/keyquorum/internal/gateway/rules"
	"github.com/keyquorum/keyquorum/internal/strictjson"
)

const (
	// maxAppBody has room for a browser's headers of maxHeader bytes, even if JSON escapes each of them.
	maxAppBody = 8 * maxHeader
	// maxAppDepth is more than nodes allow for claims.
	maxAppDepth = 64
	// maxSeconds is over 30 years, and fits into a time.Duration.
	maxSeconds = 1_000_000_000
)

// appRequest is one call of the application API.
type appRequest struct {
	gateway *Gateway
	w       http.ResponseWriter
	r       *http.Request
	// kq is the client for audience and cookieName.
	kq *client.Client
	// verified is the user of token.
	verified *client.Verified

	audience, cookieName             string
	cookie, authorization, userAgent string
	url, method                      string
	// deviceID, proof and skipped are the headers of DBSC.
	deviceID, proof, skipped string
	user, token              string
	session                  *string
	claims                   json.RawMessage
	remember                 *bool
	grace, bound             bool
	idle, maxAge, ttl        time.Duration
}

// read sets the fields from the body. A null counts as a field that was left out.
func (q *appRequest) read(call appCall) error {
	body, err := io.ReadAll(http.MaxBytesReader(q.w, q.r.Body, maxAppBody))
	if err != nil {
		return invalidField("", fmt.Sprintf("send a complete body of at most %d KiB", maxAppBody>>10))
	}
	missing := slices.Clone(call.required)
	s := strictjson.New(string(body), maxAppDepth)
	ok := s.Object(func(name string) bool {
		if !slices.Contains(call.required, name) && !slices.Contains(call.optional, name) && !slices.Contains(realmFields, name) {
			return s.Fail("there is no such field: use " + strings.Join(slices.Concat(call.required, call.optional, realmFields), ", "))
		}
		if s.Peek() == 'n' {
			_, ok := s.Value()
			return ok
		}
		missing = slices.DeleteFunc(missing, func(required string) bool { return required == name })
		return q.readField(&s, name)
	})
	if !ok || !s.End() {
		return invalidField(s.Failure())
	}
	if len(missing) > 0 {
		return invalidField(missing[0], "is required")
	}
	return nil
}

// textField returns the field for a name whose value is any string; nil for other names.
func (q *appRequest) textField(name string) *string {
	switch name {
	case "audience":
		return &q.audience
	case "cookieName":
		return &q.cookieName
	case "cookie":
		return &q.cookie
	case "authorization":
		return &q.authorization
	case "userAgent":
		return &q.userAgent
	case "secureSessionId":
		return &q.deviceID
	case "secureSessionResponse":
		return &q.proof
	case "secureSessionSkipped":
		return &q.skipped
	case "url":
		return &q.url
	case "token":
		return &q.token
	}
	return nil
}

func (q *appRequest) readField(s *strictjson.Scanner, name string) (ok bool) {
	if field := q.textField(name); field != nil {
		*field, ok = s.String()
		return ok
	}
	switch name {
	case "method":
		q.method, ok = readName(s)
	case "bound":
		q.bound, ok = readBool(s)
	case "user":
		q.user, ok = readName(s)
	case "session":
		q.session = new(string)
		*q.session, ok = readName(s)
	case "idle":
		q.idle, ok = readSeconds(s)
	case "maxAge":
		q.maxAge, ok = readSeconds(s)
	case "ttl":
		q.ttl, ok = readSeconds(s)
	case "remember":
		q.remember = new(bool)
		*q.remember, ok = readBool(s)
	case "grace":
		q.grace, ok = readBool(s)
	case "claims":
		text, ok := s.Value()
		q.claims = json.RawMessage(text)
		return ok && (text[0] == '{' || s.Fail("must be an object"))
	}
	return ok
}

func readName(s *strictjson.Scanner) (string, bool) {
	text, ok := s.String()
	return text, ok && (text != "" || s.Fail("must not be empty"))
}

func readBool(s *strictjson.Scanner) (value, ok bool) {
	text, ok := s.Value()
	return text == "true", ok && (text == "true" || text == "false" || s.Fail("must be true or false"))
}

func readSeconds(s *strictjson.Scanner) (time.Duration, bool) {
	text, ok := s.Value()
	n, err := strconv.ParseFloat(text, 64)
	return time.Duration(n * float64(time.Second)), ok &&
		(err == nil && n >= 0 && n <= maxSeconds || s.Fail("must be a number of seconds, from 0 to "+strconv.Itoa(maxSeconds)))
}

func (q *appRequest) realm() rules.Realm {
	return rules.Realm{Audience: q.audience, Cookie: q.cookieName}.Or(q.gateway.realm)
}

// browser returns the browser's request, as far as the client reads it.
func (q *appRequest) browser() *http.Request {
	r := q.r.WithContext(q.r.Context())
	r.Header, r.RequestURI = http.Header{}, headerBytes(q.url)
	for _, line := range [][2]string{
		{"Cookie", q.cookie},
		{"Authorization", q.authorization},
		{"User-Agent", q.userAgent},
		{"Sec-Secure-Session-Id", q.deviceID},
		{"Secure-Session-Response", q.proof},
		{"Secure-Session-Skipped", q.skipped},
	} {
		if line[1] != "" {
			r.Header[line[0]] = []string{headerBytes(line[1])}
		}
	}
	return r
}

// headerBytes undoes the reading of a header as Latin-1. Text with other characters was read as UTF-8, and stays so.
func headerBytes(text string) string {
	if utf8.RuneCountInString(text) == len(text) {
		return text
	}
	raw := make([]byte, 0, len(text))
	for _, r := range text {
		if r > 0xff {
			return text
		}
		raw = append(raw, byte(r))
	}
	return string(raw)
}
