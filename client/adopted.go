package client

import "sync"

// adoptedTokens has the access tokens that stand in for legacy tokens. They are verified at each use.
type adoptedTokens struct {
	mu     sync.RWMutex
	tokens map[legacyHash]*Token
}

const maxAdopted = 1 << 16

func (a *adoptedTokens) get(hash legacyHash) *Token {
	a.mu.RLock()
	defer a.mu.RUnlock()
	return a.tokens[hash]
}

// put stores t's access token; nil removes the entry. If there is no room, a random entry is evicted.
func (a *adoptedTokens) put(hash legacyHash, t *Token) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.tokens, hash)
	if t == nil {
		return
	}
	for other := range a.tokens {
		if len(a.tokens) < maxAdopted {
			break
		}
		delete(a.tokens, other)
	}
	a.tokens[hash] = &Token{text: t.text}
}
