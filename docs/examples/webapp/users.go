package main

import (
	"crypto/rand"
	"crypto/subtle"
	"sync"

	"golang.org/x/crypto/argon2"
)

// users has the passwords' hashes by name. A real application has them in its user store.
type users struct {
	hashes map[string]hash
	mu     sync.Mutex // one check at a time, as each takes 19 MiB of memory
}

type hash struct{ salt, sum []byte }

func newUsers(passwords map[string]string) *users {
	u := &users{hashes: make(map[string]hash)}
	for name, password := range passwords {
		salt := make([]byte, 16)
		_, _ = rand.Read(salt) // never fails
		u.hashes[name] = hash{salt, sumOf(password, salt)}
	}
	return u
}

// check reports whether the password is the user's. It takes as long for unknown names, so that nobody can find out names.
func (u *users) check(name, password string) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	h := u.hashes[name] // empty for an unknown name, and no sum is empty
	return subtle.ConstantTimeCompare(sumOf(password, h.salt), h.sum) == 1
}

// sumOf is argon2id with the smallest parameters that OWASP recommends.
func sumOf(password string, salt []byte) []byte {
	return argon2.IDKey([]byte(password), salt, 2, 19<<10, 1, 32)
}
