// Stored secrets on their way to a host.

package wire

import "strings"

// secretsPrefix begins the digest of a Fetch that asks for an instance's stored secrets. The answer is a JSON object of
// their values. A link passes a digest on unread, so that of an earlier release serves too.
const secretsPrefix = "secrets:"

// FetchSecrets asks for the stored secrets of an instance that an order for this host names.
func FetchSecrets(environment, instance string) Fetch {
	return Fetch{Environment: environment, Digest: secretsPrefix + instance}
}

// SecretsOf returns the instance whose secrets are asked for, if any are.
func (f Fetch) SecretsOf() (instance string, ok bool) {
	return strings.CutPrefix(f.Digest, secretsPrefix)
}

// NoSecret begins what a keeper says of a secret that it has no value for.
func NoSecret(name string) string { return "this host has no secret " + name + ":" }
