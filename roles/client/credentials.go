// This file calls the routes of service tokens, logins and sessions.

package client

import (
	"context"

	cluster "github.com/forgeyard/forgeyard/cluster/model"
)

// CreateServiceToken returns the token with its secret, which cannot be read again.
func (c *Client) CreateServiceToken(ctx context.Context, in cluster.ServiceTokenRequest) (cluster.ServiceToken, error) {
	return postOnce[cluster.ServiceToken](ctx, c, v1("tokens"), in)
}

// ServiceTokens lists the service tokens, without their secrets.
func (c *Client) ServiceTokens(ctx context.Context) (cluster.ServiceTokenList, error) {
	return get[cluster.ServiceTokenList](ctx, c, v1("tokens"), nil)
}

// RevokeServiceToken revokes a service token. id is the token's id, a prefix of that id, or a name that only one token has.
func (c *Client) RevokeServiceToken(ctx context.Context, id string) (cluster.ServiceToken, error) {
	return postOnce[cluster.ServiceToken](ctx, c, v1("tokens", id, "revoke"), noFields{})
}

// LoginPage returns the address of the browser page at which a user signs in for the command line.
func (c *Client) LoginPage(ctx context.Context) (cluster.LoginPage, error) {
	return get[cluster.LoginPage](ctx, c, v1("login"), nil)
}

// Login exchanges the code that the browser received for a token.
func (c *Client) Login(ctx context.Context, in cluster.LoginRequest) (cluster.Login, error) {
	return post[cluster.Login](ctx, c, v1("login"), "", in)
}

// Logout revokes the session of a login's token.
func (c *Client) Logout(ctx context.Context, in cluster.LogoutRequest) (cluster.SessionRevocation, error) {
	return postOnce[cluster.SessionRevocation](ctx, c, v1("logout"), in)
}

// RevokeSessions ends one session, or all of a person's.
func (c *Client) RevokeSessions(ctx context.Context, in cluster.SessionRevokeRequest) (cluster.SessionRevocation, error) {
	return post[cluster.SessionRevocation](ctx, c, v1("sessions", "revoke"), "", in)
}
