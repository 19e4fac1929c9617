// This file calls the routes of stored secrets, their keys and trusted agents. No response contains a secret's value.

package client

import (
	"context"

	secret "github.com/forgeyard/forgeyard/roles/secret/model"
)

// Secrets lists the secrets of a scope, or all for the zero scope.
func (c *Client) Secrets(ctx context.Context, of secret.Scope) (secret.List, error) {
	return get[secret.List](ctx, c, v1("secrets"), query("repository", of.Repository, "environment", of.Environment))
}

// SetSecrets stores several secrets atomically. A secret whose value is unchanged keeps its version.
func (c *Client) SetSecrets(ctx context.Context, in secret.SetRequest) (secret.Change, error) {
	return c.setSecrets(ctx, v1("secrets"), in)
}

// SetBackupSecrets is like SetSecrets, but also replaces the secrets with which an environment's backup works, which SetSecrets refuses.
func (c *Client) SetBackupSecrets(ctx context.Context, in secret.SetRequest) (secret.Change, error) {
	return c.setSecrets(ctx, v1("secrets")+"?replace_backup_keys=true", in)
}

func (c *Client) setSecrets(ctx context.Context, path string, in secret.SetRequest) (secret.Change, error) {
	for name, value := range in.Values { // validate before encoding, because JSON would silently replace bytes that are not UTF-8
		if err := secret.CheckValue(name, value); err != nil {
			return secret.Change{}, err
		}
	}
	return post[secret.Change](ctx, c, path, "", in)
}

// RemoveSecrets removes several secrets atomically.
func (c *Client) RemoveSecrets(ctx context.Context, in secret.RemoveRequest) (secret.Change, error) {
	return postOnce[secret.Change](ctx, c, v1("secret-removals"), in)
}

// RevertSecret restores a secret's previous value, which is stored as a new version.
func (c *Client) RevertSecret(ctx context.Context, in secret.RevertRequest) (secret.Change, error) {
	return postOnce[secret.Change](ctx, c, v1("secret-reverts"), in)
}

// SecretKeys lists the ids of the keys that the answering daemon has, and of those that stored secrets need.
func (c *Client) SecretKeys(ctx context.Context) (secret.Keys, error) {
	return get[secret.Keys](ctx, c, v1("secret-keys"), nil)
}

// EncryptSecrets re-encrypts all secrets with the key keyID. That key must be the first in the daemon's list of keys.
func (c *Client) EncryptSecrets(ctx context.Context, keyID string) (secret.Keys, error) {
	return post[secret.Keys](ctx, c, v1("secret-keys", keyID, "encrypt"), "", noFields{})
}

// ForgetSecretKey discards a lost key, and deletes the secrets that were encrypted with it.
func (c *Client) ForgetSecretKey(ctx context.Context, keyID string) (secret.Keys, error) {
	return postOnce[secret.Keys](ctx, c, v1("secret-keys", keyID, "forget"), noFields{})
}

// TrustAgent allows or forbids an agent to receive stored secrets.
func (c *Client) TrustAgent(ctx context.Context, id string, in secret.TrustRequest) (secret.Trust, error) {
	return post[secret.Trust](ctx, c, v1("agents", id, "trust"), "", in)
}
