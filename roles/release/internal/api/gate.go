// This file checks a channel's gate, the rule that a version must first be live and healthy in
// another environment. It also replaces a promotion that is waiting at the gate.

package api

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/internal/outcome"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// checkGate validates a channel's gate, and rejects one that no version could ever pass. The parameter "after"
// names the environment in which a version must first be healthy. The result is that name in the form project/name.
func (a api) checkGate(ctx context.Context, n channelName, after string) (string, error) {
	if after == "" {
		return "", nil
	}
	if !strings.Contains(after, "/") {
		after = n.project + "/" + after
	}
	project, name, _ := strings.Cut(after, "/")
	if err := model.CheckName("environment", name); err != nil {
		return "", err
	}
	if project != n.project {
		return "", model.ErrChannel.Because("a gate compares versions, so the gate's environment must belong to the project %s", n.project)
	}
	var follows []string
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &follows, pgx.RowTo[string], `SELECT coalesce(settings->>'follow', '') FROM forge.environments WHERE name = $1 AND NOT deleted`, after)
	})
	switch {
	case err != nil:
		return "", err
	case len(follows) == 0:
		return "", model.ErrChannel.Because("there is no environment %s", after).Hinted("--after takes an environment, not a channel; see: forgeyard env list")
	case follows[0] == n.String():
		return "", model.ErrChannel.Because("the environment %s follows the channel %s, "+
			"so it cannot be that channel's gate: each would wait for the other to get a new version first",
			after, n).
			Hinted("let that environment follow a channel of its own")
	}
	return after, nil
}

// yields reports whether a request to promote version may replace the channel's unfinished promotion.
// Only a Pending promotion can be replaced. Unless "replaceable" is true, three more conditions apply:
// the channel has a gate, the promotion is not a rollback, and it is for a different version.
func (a api) yields(ctx context.Context, c model.Channel, version string, replaceable bool) (bool, error) {
	if c.After == "" && !replaceable {
		return false, nil
	}
	p, err := a.promotion(ctx, c.InFlight)
	return p.State == model.Pending && (replaceable || p.Action != model.Rollback && p.Version != version), err
}

// cancelPendingSQL cancels a promotion that is being replaced, unless it has been approved meanwhile.
const cancelPendingSQL = `UPDATE forge.promotions SET state = 'Cancelled', cancelled_by = $2 WHERE id = $1 AND state = 'Pending'`

// outcomes returns a version's outcome in each environment of its project.
func (a api) outcomes(ctx context.Context, project, version string) (all []service.Outcome, err error) {
	factsSQL := `SELECT ` + outcome.FactsSQL("name", "$2") + ` FROM forge.environments
		WHERE name >= $1 || '/' AND name < $1 || '0' AND NOT deleted ORDER BY name`
	err = a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &all, func(row pgx.CollectableRow) (service.Outcome, error) {
			var facts outcome.Facts
			err := row.Scan(&facts)
			return facts.Outcome().Outcome, err
		}, factsSQL, project, version)
	})
	return all, err
}

// gateIsOpen reports whether a version has already passed the channel's gate, so that its promotion may be
// stored as approved. If it passes later, the coordinator approves the promotion.
func (a api) gateIsOpen(ctx context.Context, project, channel string, action model.Action, version string) (bool, error) {
	const factsSQL = `SELECT ` + outcome.GateSQL + `
		FROM (VALUES ($1::text, $2::text, $3::text, $4::text)) p (project, channel, action, version)`
	var gate *outcome.Gate
	err := a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Row(b, &gate, factsSQL, project, channel, action, version)
	})
	return err == nil && gate.Decide().State == outcome.Open, err
}
