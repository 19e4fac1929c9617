// This file contains the documents of service tokens, of the command line's login, and of revoked sessions.

package model

import (
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// ServiceTokenRequest asks for a service token.
type ServiceTokenRequest struct {
	Name        string              `json:"name"` // the token's name, which is kept when the token is replaced
	Permissions []access.Permission `json:"permissions"`
	TTLSeconds  int64               `json:"ttl_seconds"` // from a minute to 366 days
}

// ServiceToken is a long-lived bearer token that can be revoked.
type ServiceToken struct {
	APIVersion  string              `json:"apiVersion,omitempty"`
	Kind        string              `json:"kind,omitempty"`
	ID          string              `json:"id"`
	Name        string              `json:"name"`
	Permissions []access.Permission `json:"permissions"`
	CreatedBy   string              `json:"created_by"`
	CreatedAt   time.Time           `json:"created_at"`
	ExpiresAt   time.Time           `json:"expires_at"`
	Expired     bool                `json:"expired,omitempty"`
	Token       string              `json:"token,omitempty"` // the secret; only in the answer that creates it
}

// ServiceTokenList lists the service tokens, sorted by name and then by expiry.
type ServiceTokenList struct {
	APIVersion string         `json:"apiVersion"`
	Kind       string         `json:"kind"`
	Tokens     []ServiceToken `json:"tokens"`
}

// LoginPage names the web page at which a user signs in for "forgeyard login".
type LoginPage struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	// URL is the address of the sign-in page. It takes the query parameter "challenge". With the parameter
	// "port", it redirects to that port on loopback afterwards.
	URL string `json:"url"`
}

// LoginRequest exchanges the one-time code that the browser received for a token.
type LoginRequest struct {
	Code     string `json:"code"`
	Verifier string `json:"verifier"` // the secret whose SHA-256 was sent as the challenge (PKCE, RFC 7636)
}

// Login is a user's sign-in session in the CLI.
type Login struct {
	APIVersion  string              `json:"apiVersion"`
	Kind        string              `json:"kind"`
	ID          string              `json:"id"`
	Name        string              `json:"name"`
	Permissions []access.Permission `json:"permissions"`
	ExpiresAt   time.Time           `json:"expires_at"`
	Token       string              `json:"token,omitempty"`
}

// LogoutRequest asks to revoke the session that a token from "forgeyard login" belongs to.
type LogoutRequest struct {
	Token string `json:"token"`
}

// SessionRevokeRequest asks to revoke sessions. It has either a session's id or a person's name.
type SessionRevokeRequest struct {
	ID   string `json:"id,omitempty"`   // the id of one session, as shown in the audit log
	Name string `json:"name,omitempty"` // revokes all current sessions of this person
}

// SessionRevocation says which sessions were revoked.
type SessionRevocation struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	ID         string    `json:"id,omitempty"`
	Name       string    `json:"name,omitempty"`
	At         time.Time `json:"at"`
}
