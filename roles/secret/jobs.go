// This file decides which agents are trusted, and which secrets a leased job receives.

package secret

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/secret/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
)

// errWithheld (FY-SECRET-004) means that the lease gives no right to stored secrets.
var errWithheld = &access.Fault{Status: http.StatusForbidden, Code: "FY-SECRET-004", Message: "the job's lease gives the agent no right to stored secrets"}

const (
	anyTrustedSQL = `SELECT EXISTS (SELECT FROM forge.trusted_agents t JOIN forge.agents a ON a.id = t.agent_id)`
	trustFix      = "add one with forgeyard fleet add agent MACHINE --trusted, or choose one with forgeyard agents trust AGENT"
)

const trustStateSQL = `
SELECT a.id IS NOT NULL, coalesce($2 = ANY (a.labels), true),
       EXISTS (SELECT FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE l.agent_id = $1 AND l.state = 'active' AND $3 <> ALL (j.labels)),
       EXISTS (SELECT FROM forge.agents o WHERE o.id NOT IN (SELECT agent_id FROM forge.trusted_agents))
  FROM (SELECT) one LEFT JOIN forge.agents a ON a.id = $1`

// trust marks an agent as trusted or untrusted.
// It also accepts an agent that has never connected, so that an agent can be trusted before it ever runs an untrusted job.
func (s *Secrets) trust(w http.ResponseWriter, r *http.Request) (_ int, doc model.Trust, err error) {
	var in model.TrustRequest
	doc = model.Trust{Meta: meta("AgentTrust"), Agent: r.PathValue("id"), Warnings: []string{}}
	if len(doc.Agent) > 64 || runs.ValidateName("agent", doc.Agent) != nil {
		return 0, doc, access.ErrNoAgent.Because("no agent %.64q", doc.Agent)
	}
	if err := access.ReadJSON(w, r, &in); err != nil {
		return 0, doc, err
	}
	access.Describe(r.Context(), "agent/"+doc.Agent, fmt.Sprintf("trusted: %t", in.Trusted))
	var state []struct{ Known, Able, RunsOthers, AnyPlain bool }
	var before []struct{ Trusted bool }
	err = s.host.Store.Batch(r.Context(), func(b *pgx.Batch) {
		query.Structs(b, &before, `SELECT EXISTS (SELECT FROM forge.trusted_agents WHERE agent_id = $1)`, doc.Agent)
		if in.Trusted {
			b.Queue(`INSERT INTO forge.trusted_agents (agent_id, token) VALUES ($1, $2) ON CONFLICT DO NOTHING`, doc.Agent, rand.Text())
		} else {
			b.Queue(`DELETE FROM forge.trusted_agents WHERE agent_id = $1`, doc.Agent)
		}
		query.Structs(b, &state, trustStateSQL, doc.Agent, runs.FeatureStoredSecrets, runs.SecretRightLabel)
	})
	if err != nil {
		return 0, doc, err
	}
	s.host.Bus.Notify(events.Work)
	warn := func(when bool, text string) {
		if when {
			doc.Warnings = append(doc.Warnings, text)
		}
	}
	doc.Trusted, doc.Unknown = in.Trusted, !state[0].Known && !before[0].Trusted
	warn(!state[0].Known, "no agent of this id has connected yet; the others: forgeyard agents list")
	warn(in.Trusted && state[0].Known, "the agent discards its caches, but Forgeyard cannot clean its images, its home folder or its key; "+
		"if it has run jobs that you do not trust, install a new agent instead")
	warn(in.Trusted && !state[0].Able, "the agent cannot take stored secrets before it is upgraded: forgeyard fleet upgrade")
	warn(in.Trusted && state[0].RunsOthers,
		"the agent still runs untrusted jobs, which could read the secrets that it receives; cancel them, or drain it until they end")
	warn(in.Trusted && state[0].Known && !state[0].AnyPlain, "every agent is trusted now, so no agent is left for pull requests and manually submitted runs")
	return http.StatusOK, doc, nil
}

// leaseSQL selects a lease's job, with its build and repository. It finds the build through the run's idempotency key,
// which contains the build's id. It cannot join on builds.run_id, because the job may start before that column is written.
const leaseSQL = `
SELECT r.name, r.rights, r.default_branch, b.ref, j.env, l.agent_id IN (SELECT agent_id FROM forge.trusted_agents)
  FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id JOIN forge.runs run ON run.id = j.run_id
  JOIN forge.builds b ON b.id = split_part(run.idempotency_key, ':', 2) AND b.pull IS NULL
  JOIN forge.repositories r ON r.id = b.repository_id AND r.removed_at IS NULL AND run.submitted_by = 'repository:' || r.name
 WHERE l.id = $1::text::uuid AND l.agent_id = $2 AND l.state = 'active' AND $3 = ANY (j.labels)`

// OfLease returns the secrets for the job that an agent runs under an active lease. It returns only the secrets that the job lists, and checks the
// agent's current trust and the repository's current rights. The error is an *access.Fault if a retry cannot succeed.
func (s *Secrets) OfLease(ctx context.Context, agent, lease string) (map[string]string, error) {
	var found []struct {
		Repository    string
		Rights        source.Rights
		DefaultBranch string
		Ref           source.Ref
		Env           map[string]string
		Trusted       bool
	}
	if err := s.host.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &found, leaseSQL, lease, agent, runs.TrustedLabel) }); err != nil {
		return nil, err
	}
	if len(found) == 0 {
		return nil, errWithheld
	}
	job := found[0]
	if !job.Trusted {
		return nil, errWithheld.Because("agent %s is no longer trusted", agent)
	}
	_, extras := runs.SplitExtras(job.Env)
	_, may := job.Rights.SecretsOf(job.Ref, job.DefaultBranch)
	if i := slices.IndexFunc(extras.Secrets, func(name string) bool { return !may(name) }); i >= 0 {
		return nil, errWithheld.Because("%s has no right to the secret %s now; grant it with: "+
			"forgeyard repo set %s --add --secrets REFS=%[2]s", job.Ref.Short(), extras.Secrets[i], job.Repository)
	}
	return s.Vault.Newest(ctx, vault.Scope{Kind: vault.Repository, Name: job.Repository}, extras.Secrets)
}
