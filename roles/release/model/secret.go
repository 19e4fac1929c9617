// This file implements the check of a webhook's secret.

package model

import "github.com/forgeyard/forgeyard/roles/release/internal/signature"

// CheckWebhookSecret returns an error if the secret is not usable as a signing key. It returns a
// warning if the secret is usable, but does not follow the Standard Webhooks specification.
func CheckWebhookSecret(secret string) (warning string, err error) {
	keys, err := signature.Parse(secret)
	return keys.Warning, err
}
