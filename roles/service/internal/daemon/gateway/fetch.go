// This file serves downloads. A host gets only the files of the revisions that its own orders refer to.

package gateway

import (
	"context"
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
)

const chunkSize = 256 << 10

// orderedRolloutsSQL joins each host order o with the rollouts r whose instances that order refers to.
const orderedRolloutsSQL = `
forge.host_orders o JOIN forge.rollouts r ON r.id IN (o.wanted->>'rollout', o.wanted->>'dormant') OR r.id = o.wanted->>'live' AND o.wanted ? 'runs'`

const assignedSQL = `
SELECT EXISTS (
  SELECT FROM ` + orderedRolloutsSQL + `
   WHERE (o.host, o.environment) = ($1, $2) AND r.revision->'files' @> jsonb_build_array(jsonb_build_object('digest', $3::text)))`

var errNotAssigned = errors.New("the requested file is not part of any revision assigned to this host")

func (g *Gateway) serveFetch(ctx context.Context, host string, f wire.Fetch, s *transport.Stream) error {
	if ask, ok := f.ReplayOf(); ok {
		return g.serveReplay(ctx, host, f, ask, s)
	}
	body, err := g.open(ctx, host, f)
	if err != nil {
		answer := wire.FetchAnswer{Error: err.Error(), NoKey: errors.Is(err, vault.ErrNoKey)}
		answer.Undecryptable = answer.NoKey || errors.Is(err, vault.ErrDamaged)
		lasting := errors.Is(err, errNotAssigned) || errors.Is(err, artifact.ErrMissing) || errors.Is(err, io.EOF)
		answer.Retry = !lasting && !answer.Undecryptable
		return errors.Join(write(ctx, s, answer), err)
	}
	defer body.Close()
	if err := write(ctx, s, wire.FetchAnswer{}); err != nil {
		return err
	}
	chunk := make([]byte, chunkSize)
	for {
		n, readErr := io.ReadFull(body, chunk)
		if n > 0 {
			if _, err := (&frames{ctx: ctx, to: s}).Write(chunk[:n]); err != nil {
				return err
			}
		}
		if errors.Is(readErr, io.EOF) || errors.Is(readErr, io.ErrUnexpectedEOF) {
			return nil
		}
		if readErr != nil {
			return readErr
		}
	}
}

func (g *Gateway) open(ctx context.Context, host string, f wire.Fetch) (io.ReadCloser, error) {
	if instance, ok := f.SecretsOf(); ok {
		return g.openSecrets(ctx, host, f.Environment, instance)
	}
	if claim, ok := f.ClaimOf(); ok {
		return g.openGrant(ctx, host, f.Environment, claim)
	}
	if rollout, ok := f.RepositoryOf(); ok {
		return g.openRepository(ctx, host, f.Environment, rollout)
	}
	if rollout, at, ok := f.MigrationsOf(); ok {
		return g.openMigrations(ctx, host, f.Environment, rollout, at)
	}
	if f.AsksForLog() {
		return g.openLog(ctx, host, f.Environment)
	}
	if f.AsksForRules() {
		return g.openRules(ctx, host, f.Environment)
	}
	if f.AsksForDomains() {
		return g.openDomains(ctx, host, f.Environment)
	}
	digest, err := artifactmodel.ParseDigest(f.Digest)
	if err != nil || model.CheckName(f.Environment) != nil || f.Offset < 0 {
		return nil, errNotAssigned
	}
	var assigned bool
	switch err := g.Store.QueryRow(ctx, assignedSQL, host, f.Environment, digest.String()).Scan(&assigned); {
	case err != nil:
		return nil, err
	case !assigned:
		return nil, errNotAssigned
	case g.Files == nil:
		return nil, record.ErrNoStore
	}
	body, _, err := g.Files.Get(ctx, digest)
	if err != nil {
		return nil, err
	}
	// Read and discard the prefix instead of seeking, because the store verifies only whole blobs.
	if _, err := io.CopyN(io.Discard, body, f.Offset); err != nil {
		return nil, errors.Join(err, body.Close())
	}
	return body, nil
}
