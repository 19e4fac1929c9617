// This file defines how a host requests stored secrets.

package wire

import "strings"

// secretsPrefix marks a Fetch.Digest that requests an instance's stored secrets instead of a file. The response is a
// JSON object with their values.
const secretsPrefix = "secrets:"

// FetchSecrets returns the request with which a host fetches the stored secrets of a service instance.
// The instance must appear in one of the host's orders.
func FetchSecrets(environment, instance string) Fetch {
	return Fetch{Environment: environment, Digest: secretsPrefix + instance}
}

// SecretsOf reports whether f is a request for a service instance's secrets, and if so returns the instance's ID.
func (f Fetch) SecretsOf() (instance string, ok bool) {
	return strings.CutPrefix(f.Digest, secretsPrefix)
}

// NoSecret returns the prefix of a keeper's error message for a missing secret.
func NoSecret(name string) string { return "this host has no secret " + name + ":" }
