// Package client keeps the old import path of [client.Client] and its related names.
//
// Deprecated: use github.com/forgeyard/forgeyard/roles/client.
package client

import "github.com/forgeyard/forgeyard/roles/client"

// These types are defined and documented in package roles/client.
type (
	Client   = client.Client
	Error    = client.Error
	Event    = client.Event
	Events   = client.Events
	Security = client.Security
	Stream   = client.Stream
	Text     = client.Text
	Token    = client.Token
	Upload   = client.Upload
)

// Constants that package roles/client defines and documents.
const (
	CodeAnswer        = client.CodeAnswer
	CodeLost          = client.CodeLost
	CodeUnreachable   = client.CodeUnreachable
	DefaultEndpoint   = client.DefaultEndpoint
	DialTimeout       = client.DialTimeout
	IdempotencyHeader = client.IdempotencyHeader
	ReadTimeout       = client.ReadTimeout
	TryTimeout        = client.TryTimeout
)

// New forwards to [client.New].
func New(endpoints []string) (*Client, error) { return client.New(endpoints) }

// NewSecured forwards to [client.NewSecured].
func NewSecured(endpoints []string, s Security) (*Client, error) {
	return client.NewSecured(endpoints, s)
}

// Broken forwards to [client.Broken].
func Broken(format string, args ...any) error { return client.Broken(format, args...) }
