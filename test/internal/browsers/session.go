package browsers

import (
	"cmp"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/keyquorum/keyquorum/fsm"
)

// session is one login with its cookie jar and the copy of its token. It judges each response as it arrives. Its lock
// orders the events, also those at the same virtual time.
type session struct {
	name     string
	began    time.Time
	firstKey fsm.KeyID
	// stubborn makes the copy's holder ignore new tokens, to pass for a browser that loses its responses.
	stubborn bool

	mu          sync.Mutex
	jar, copied string
	tokens      map[string]*token
	// rounds counts the owner's completed refreshes since the copy was made, each begun over Apart after lastRound.
	rounds    int
	lastRound time.Time
	// ended is the time of the first refusal.
	ended                 time.Time
	copyUsed, copyRefused bool
	counts                Counts
	events                []string
	findings              []finding
}

// token is a refresh token that some response had.
type token struct {
	// number stands for the token in reports.
	number int
	// promoted is set once it was exchanged for another token.
	promoted bool
}

// request is a refresh, with what was known when it began.
type request struct {
	token  string
	holder string
	began  time.Time
	rounds int
	// afterCopy and afterEnd are set if the token had been copied, and if a refresh had been refused.
	afterCopy, afterEnd bool
}

const owner, thief = "the owner", "the copy's holder"

// finding is a violation of P11, unless it is excusable and an Excuse covers it.
type finding struct {
	text      string
	at        time.Time
	excusable bool
}

func newSession(name string, began time.Time, first string) *session {
	return &session{name: name, began: began, jar: first, tokens: map[string]*token{first: {number: 1}}}
}

func (s *session) copyJar() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copied == "" && s.ended.IsZero() {
		s.copied = s.jar
		s.note("token %d is copied", s.tokens[s.jar].number)
	}
}

func (s *session) fromJar() request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.begin(owner, s.jar)
}

func (s *session) fromCopy() (request, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.copied == "" || s.copyRefused {
		return request{}, false
	}
	s.copyUsed = s.copyUsed || s.ended.IsZero()
	return s.begin(thief, s.copied), true
}

func (s *session) begin(holder, token string) request {
	return request{
		token: token, holder: holder, began: time.Now(), rounds: s.rounds,
		afterCopy: s.copied != "", afterEnd: !s.ended.IsZero(),
	}
}

// served judges a successful refresh. offer is the new refresh token, if any.
func (s *session) served(r request, offer string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Refreshes++
	if offer == "" {
		s.noteResult(r, "an access token only")
	} else {
		s.offered(r, offer)
	}
	if r.afterEnd {
		s.report("a refresh succeeded after another was refused", false)
	}
	if r.holder != thief {
		return
	}
	s.counts.LongestCopy = max(s.counts.LongestCopy, r.rounds)
	if r.rounds >= Rounds {
		s.report(fmt.Sprintf("a copy works after %d refreshes of its owner", r.rounds), true)
	}
	if !s.stubborn {
		s.copied = cmp.Or(offer, s.copied)
	}
}

func (s *session) offered(r request, offer string) {
	_, known := s.tokens[offer]
	if !known {
		s.tokens[offer] = &token{number: len(s.tokens) + 1}
	}
	s.noteResult(r, fmt.Sprint("token ", s.tokens[offer].number))
	switch shown := s.tokens[r.token]; {
	case known:
		s.report("two responses have the same refresh token", false)
	case shown.promoted:
		s.counts.Repeats++
	default:
		shown.promoted = true
		s.counts.Promotions++
	}
}

// refused judges the response "log in again".
func (s *session) refused(r request, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteResult(r, err.Error())
	s.copyRefused = s.copyRefused || r.holder == thief
	if s.ended.IsZero() {
		s.ended = time.Now()
		if !s.copyUsed {
			s.report("a browser was logged out by mistake", true)
		}
	}
}

func (s *session) failed(r request, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Failed++
	s.noteResult(r, err.Error())
}

func (s *session) lose() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts.Lost++
}

// deliver completes a refresh of the owner.
func (s *session) deliver(r request, offer string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if offer != "" {
		s.jar = offer
		s.note("the jar gets token %d", s.tokens[offer].number)
	}
	if r.afterCopy && r.began.After(s.lastRound.Add(Apart)) {
		s.rounds, s.lastRound = s.rounds+1, time.Now()
	}
}

func (s *session) noteResult(r request, result string) {
	took := time.Since(r.began).Round(time.Millisecond)
	s.note("%s sent token %d, %v ago: %s", r.holder, s.tokens[r.token].number, took, result)
}

// note records an event, and keeps the latest.
func (s *session) note(format string, args ...any) {
	const kept = 40
	line := fmt.Sprintf("\n  %v: %s", time.Since(s.began).Round(time.Millisecond), fmt.Sprintf(format, args...))
	s.events = append(s.events[max(0, len(s.events)-kept):], line)
}

func (s *session) report(what string, excusable bool) {
	text := fmt.Sprintf("P11: %s: session %s%s", what, s.name, strings.Join(s.events, ""))
	s.findings = append(s.findings, finding{text, time.Now(), excusable})
}
