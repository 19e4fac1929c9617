// This file defines how a host requests stored secrets.

package wire

import "strings"

// secretsPrefix begins the field Digest of a Fetch that asks for an instance's stored secrets instead of a file. The answer is a JSON object of their values.
// A link forwards the digest without reading it, so the link of Forgeyard 0.3.0 can fetch secrets too.
const secretsPrefix = "secrets:"

// FetchSecrets returns the request for the stored secrets of an instance. An order for this host must refer to that instance.
func FetchSecrets(environment, instance string) Fetch {
	return Fetch{Environment: environment, Digest: secretsPrefix + instance}
}

// SecretsOf returns the instance whose secrets f asks for. ok is false if f asks for something else.
func (f Fetch) SecretsOf() (instance string, ok bool) {
	return strings.CutPrefix(f.Digest, secretsPrefix)
}

// NoSecret returns the beginning of the message with which a keeper reports a missing secret.
func NoSecret(name string) string { return "this host has no secret " + name + ":" }
