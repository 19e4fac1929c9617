// This file implements the check of a webhook's secret.

package model

import "github.com/forgeyard/forgeyard/roles/release/internal/signature"

// CheckWebhookSecret returns an error for a secret that cannot sign, and a warning for one that departs from Standard Webhooks.
func CheckWebhookSecret(secret string) (warning string, err error) {
	keys, err := signature.Parse(secret)
	return keys.Warning, err
}
