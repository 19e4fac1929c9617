// This file defines how a host requests stored secrets.

package wire

import "strings"

// secretsPrefix is the prefix of the digest of a Fetch that asks for an instance's stored secrets. The answer is a JSON object of their values.
// A link forwards the digest without reading it, so the link of release 0.3.0 can fetch secrets too.
const secretsPrefix = "secrets:"

// FetchSecrets asks for the stored secrets of an instance that an order for this host names.
func FetchSecrets(environment, instance string) Fetch {
	return Fetch{Environment: environment, Digest: secretsPrefix + instance}
}

// SecretsOf returns the instance whose secrets are asked for, if any are.
func (f Fetch) SecretsOf() (instance string, ok bool) {
	return strings.CutPrefix(f.Digest, secretsPrefix)
}

// NoSecret returns the beginning of the message with which a keeper reports a missing secret.
func NoSecret(name string) string { return "this host has no secret " + name + ":" }
