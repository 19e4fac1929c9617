// This file sends an environment's access rule and maintenance settings to a host. The host gets only a hash of the access rule's password.

package gateway

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const rulesSQL = `
SELECT e.settings->'access', ` + record.PasswordVersionSQL + `, e.maintenance, coalesce(e.maintenance_page, '')
  FROM forge.environments e JOIN forge.host_orders o ON o.environment = e.name WHERE (o.host, e.name) = ($1, $2) AND o.wanted ? 'rules'`

func (g *Gateway) openRules(ctx context.Context, host, environment string) (io.ReadCloser, error) {
	if model.CheckName(environment) != nil {
		return nil, errNotAssigned
	}
	var access *model.Access
	var maintenance *model.Maintenance
	var version int64
	var page string
	switch err := g.Store.QueryRow(ctx, rulesSQL, host, environment).Scan(&access, &version, &maintenance, &page); {
	case errors.Is(err, pgx.ErrNoRows):
		return nil, errNotAssigned
	case err != nil:
		return nil, err
	}
	rules := wire.Rules{Digest: record.DigestOfRules(access, version, maintenance)}
	if maintenance != nil {
		rules.Maintenance = &wire.Maintenance{Addresses: maintenance.Allow, RetryAfter: time.Duration(maintenance.RetryAfter), Page: page}
	}
	if access != nil {
		rules.Access = &wire.Access{Addresses: access.Addresses, User: access.User, Origins: access.Origins}
	}
	if access != nil && access.PasswordSecret != "" {
		// Read the password after the digest of the rules. If it changes in between, the host gets the new
		// password, and never an old password under a new digest.
		verifier, err := g.verifierOf(ctx, environment, access.PasswordSecret)
		if err != nil {
			return nil, err
		}
		rules.Access.Password = &verifier
	}
	text, err := json.Marshal(rules)
	return io.NopCloser(bytes.NewReader(text)), err
}

// verifierOf hashes an environment's access password, so that hosts can check visitors' passwords. It
// reads the password from the named secret. If that secret does not exist, the result matches no password.
func (g *Gateway) verifierOf(ctx context.Context, environment, secret string) (wire.Verifier, error) {
	if g.Vault == nil {
		return wire.Verifier{}, vault.ErrNoKey
	}
	values, err := g.Vault.Newest(ctx, vault.Scope{Kind: vault.Environment, Name: environment}, []string{secret})
	if err != nil {
		return wire.Verifier{}, err
	}
	return wire.NewVerifier(strings.TrimRight(values[secret], "\r\n")) // drop the trailing newline of a password file, which a browser cannot send
}
