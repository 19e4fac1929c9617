// This file rechecks a build's rights against its repository's current rights. It also checks that the
// repository's name still refers to the same repository at the forge.

package coordinator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/source/internal/forge"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

// rightsDigestSQL is an SQL expression that hashes all settings that determine the rights of a repository's refs. The repository's table alias is r.
const rightsDigestSQL = `md5(r.rights::text || r.default_branch)`

// withdrawn checks that the repository still has the rights that the build was planned with. If not, it returns
// an error that cancels the build. The right to make releases is checked later, when a release is created.
func (b build) withdrawn(plan model.Plan) error {
	lost := func(format string, args ...any) error {
		return &ending{model.Cancelled, fmt.Sprintf(format, args...) + " after the build was planned; run it again with the present rights"}
	}
	pool := b.Rights.Pool
	if b.Pull != nil && b.Pull.Fork {
		pool = b.Rights.ForkPool
	}
	some, may := b.Rights.SecretsOf(b.Ref, b.DefaultBranch)
	switch {
	case pool != plan.Confinement.Pool:
		return lost("the repository's pool was changed")
	case !some && !plan.Confinement.NoSecrets:
		return lost("%s lost its right to secrets", b.Ref.Short())
	}
	for _, j := range plan.Run.Jobs {
		if i := slices.IndexFunc(j.Secrets, func(name string) bool { return !may(name) }); i >= 0 {
			return lost("%s lost its right to the secret %s", b.Ref.Short(), j.Secrets[i])
		}
	}
	return nil
}

// recheckRights stops a running build that has lost a permission it relies on. Checking only at the
// start is not enough, because the build's jobs may be queued for days.
func (c *Coordinator) recheckRights(ctx context.Context, g cluster.RoleGuard, b build) error {
	plan, _, err := c.storedPlan(ctx, g, b)
	if err != nil {
		return err
	}
	if err := b.withdrawn(plan); err != nil {
		return err
	}
	return c.write(ctx, g, func(q *pgx.Batch) { queueChecked(q, b) })
}

func queueChecked(q *pgx.Batch, b build) {
	q.Queue(`UPDATE forge.builds SET checked_rights = $2 WHERE id = $1`, b.ID, b.RightsDigest)
}

// checkRightsNow reloads the repository's rights into b and checks them. They may have changed,
// because fetching and packing a commit can take minutes.
func (c *Coordinator) checkRightsNow(ctx context.Context, g cluster.RoleGuard, b *build, plan model.Plan) error {
	err := c.fenced(ctx, g, func(q *pgx.Batch) {
		q.Queue(`SELECT rights, default_branch FROM forge.repositories WHERE id = $1`, b.RepositoryID).QueryRow(func(row pgx.Row) error {
			b.Rights = model.Rights{}
			return row.Scan(&b.Rights, &b.DefaultBranch)
		})
	})
	if err != nil {
		return err
	}
	return b.withdrawn(plan)
}

var errOtherRepository = errors.New("at the forge, this name now belongs to another repository, not the one that was added to Forgeyard")

// identify returns the repository's ID at the forge, and fails if it differs from the ID already known. After a repository is
// renamed, anyone can register its old name. Comparing IDs keeps that new repository from inheriting the old one's rights.
func (c *Coordinator) identify(ctx context.Context, f *forge.Forge, r repository, known string) (id string, err error) {
	if f.API == nil {
		return known, nil
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if id, err = f.API.RepositoryID(ctx, r.Name); err != nil {
		err = fmt.Errorf("cannot read the id of the repository %s from the forge: %w", r.Name, err)
	} else if known != "" && id != known {
		err = fmt.Errorf("%w (id %s, not %s); if the new repository is yours, run forgeyard repo remove %s, add it again and grant its rights",
			errOtherRepository, id, known, r.Name)
	}
	c.identified.Store(r.ID, err == nil)
	return id, err
}

// confirm checks that the repository's name at the forge still belongs to the same repository. It runs once per poll, before a changed ref is stored.
// If the forge's API is down, pushes are still built. In that case awaitIdentity holds back the builds that need a right, such as access to secrets.
func (s *comparison) confirm(ctx, calls context.Context) error {
	if s.confirmed {
		return nil
	}
	s.confirmed = true
	id, err := s.identify(calls, s.forge, s.repository, s.ForgeID)
	switch {
	case errors.Is(err, errOtherRepository):
		return err
	case err != nil || id == s.ForgeID:
		return nil
	}
	return s.fenced(ctx, s.guard, func(b *pgx.Batch) { b.Queue(`UPDATE forge.repositories SET forge_id = $2 WHERE id = $1`, s.ID, id) })
}

// awaitIdentity keeps a build from using a right, such as access to secrets, if the repository's name might now belong to a different
// repository. It returns an error until the forge has confirmed the repository's identity. Builds that cannot use any right are not checked.
func (c *Coordinator) awaitIdentity(ctx, calls context.Context, g cluster.RoleGuard, f *forge.Forge, b build, plan model.Plan) error {
	if identified, _ := c.identified.Load(b.RepositoryID); identified == true || b.ForgeID == "" {
		return nil
	}
	usesRight := len(plan.Releases)+len(plan.Submodules) > 0 || plan.Preview != nil ||
		slices.ContainsFunc(plan.Run.Jobs, func(j runs.JobSpec) bool { return len(j.Secrets) > 0 })
	// The build may have access to secrets even though it declares none, because a job can read those
	// stored on its agent. So check whether any agent has secrets.
	if !usesRight && !plan.Confinement.NoSecrets {
		err := c.fenced(ctx, g, func(q *pgx.Batch) {
			query.Row(q, &usesRight, `SELECT EXISTS (SELECT FROM forge.agents WHERE $1 = ANY (labels))`, runs.FeatureSecrets)
		})
		if err != nil {
			return err
		}
	}
	if !usesRight {
		return nil
	}
	_, err := c.identify(calls, f, b.repository(), b.ForgeID)
	if errors.Is(err, errOtherRepository) {
		return &ending{model.Declined, err.Error()}
	}
	return err
}
