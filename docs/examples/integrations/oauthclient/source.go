// Package oauthclient keeps a program logged in with golang.org/x/oauth2 and the gateway's /token.
package oauthclient

import (
	"context"
	"errors"

	"golang.org/x/oauth2"
)

// Source returns access tokens for oauth2.NewClient. password is empty for a gateway with --public-refresh.
//
// Use one source for each session. A program that restarts must store the refresh token whenever it changes, as an
// older one ends the session.
func Source(ctx context.Context, gateway, password, refreshToken string) oauth2.TokenSource {
	cfg := oauth2.Config{
		ClientID: "shop", ClientSecret: password, Endpoint: oauth2.Endpoint{TokenURL: gateway + "/token"},
	}
	return cfg.TokenSource(ctx, &oauth2.Token{RefreshToken: refreshToken})
}

// IsLoggedOut reports whether the user has to log in again. After other errors, keep the refresh token.
func IsLoggedOut(err error) bool {
	refusal, ok := errors.AsType[*oauth2.RetrieveError](err)
	return ok && refusal.ErrorCode == "invalid_grant"
}
