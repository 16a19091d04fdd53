package main

import (
	"context"

	"github.com/keyquorum/keyquorum/client"
)

// VerifyLegacy implements client.LegacyVerifier.
func (s *static) VerifyLegacy(_ context.Context, token string) (client.LegacyToken, error) {
	c, err := s.parse(token) // signature, expiry and deny list, as before
	if err != nil {
		return client.LegacyToken{}, err
	}
	return client.LegacyToken{User: c.Subject, ExpiresAt: c.ExpiresAt.Time, Claims: c}, nil
}
