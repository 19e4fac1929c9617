// This file implements the loop that runs the health checks of "forgeyard cluster doctor", and stores their findings about the fleet as notifications.

package notify

import (
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/recovery"
	"github.com/forgeyard/forgeyard/roles/module"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

const (
	examineEvery = 45 * time.Second
	// confirmEvery replaces examineEvery as the interval between health checks while an alarm's change
	// awaits confirmation. Without it, two brief faults a minute apart could look like one long fault.
	confirmEvery = 8 * time.Second
)

// Fleet sends notifications about failures of the fleet itself.
type Fleet struct {
	Host      module.Host
	Doctor    diagnosis.AlarmSource
	PublicURL string
}

// Loop returns the loop that checks the fleet's health and raises its alarms. It runs in the ReleaseCoordinator role.
func (f Fleet) Loop() actors.Loop {
	const name = "fleet alarms"
	return actors.Loop{Name: name, Run: func(ctx context.Context, g cluster.RoleGuard) error {
		e := &examinations{Fleet: f}
		cfg := loop.Config{Name: name, Step: e.step, Rest: confirmEvery, Retry: confirmEvery, Writable: f.Host.Store.Writable, Logger: f.Host.Logger}
		return cfg.Run(ctx, g)
	}}
}

// examinations holds the state that the health-check loop keeps between its iterations.
type examinations struct {
	Fleet
	pending    pending
	generation fsm.Generation // the last recovery generation for which announceRestore has run
}

func (e *examinations) step(ctx context.Context, g cluster.RoleGuard) (time.Duration, error) {
	if err := e.announceRestore(ctx, g); err != nil {
		return confirmEvery, loop.Tolerated(err)
	}
	var told []alarm
	var lost []string
	var isRecovering bool
	err := e.Host.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		query.Structs(b, &told, `SELECT finding, told_at FROM forge.fleet_alarms`)
		query.Column(b, &lost, lostHostsSQL)
		query.Row(b, &isRecovering, `SELECT `+recovery.InProgressSQL)
	})
	if err != nil {
		return confirmEvery, loop.Tolerated(fmt.Errorf("read the fleet's alarms: %w", err))
	}
	if isRecovering {
		e.pending = nil
		return confirmEvery, nil
	}
	found, now := e.Doctor.Alarms(ctx), e.Host.Now()
	for i, f := range found.Active {
		found.Active[i] = storable(f)
	}
	found.Active = withoutSequels(found.Active, told, lost, e.Host.Coordination.View().Members)
	var news alarmNews
	news, e.pending = e.pending.advance(found, told, now)
	if len(news.raised)+len(news.ended)+len(news.forgotten) > 0 {
		return confirmEvery, loop.Tolerated(e.Host.Store.Fenced(ctx, g, func(b *pgx.Batch) { queueNews(b, news, now) }))
	}
	if len(e.pending) > 0 {
		return confirmEvery, nil
	}
	return examineEvery, nil
}

// These statements make sure that each new generation of the fleet is announced only once. The last
// generation seen is stored in forge.conditions, in the column "position" of the row named "generation".
const (
	restoredSQL   = `INSERT INTO forge.notifications (id, message) SELECT $2, $3 FROM forge.conditions WHERE subject = 'generation' AND position < $1`
	generationSQL = `INSERT INTO forge.conditions VALUES ('generation', '', $1) ON CONFLICT (subject) DO UPDATE SET position = $1`
)

// announceRestore stores one notification when the fleet has begun a new generation, as every restore and recovery does.
func (e *examinations) announceRestore(ctx context.Context, g cluster.RoleGuard) error {
	v := e.Host.Coordination.View()
	if e.generation == g.Generation() {
		return nil
	}
	n := model.Notification{
		ID: rand.Text(), Kind: model.FleetRestored, Subject: v.ClusterName, Link: "/console/",
		Cause: fmt.Sprintf("generation %d has begun, on %s", g.Generation(), e.Host.Self.Name), Fix: "see what is left to do: forgeyard cluster doctor",
	}
	err := e.Host.Store.Fenced(ctx, g, func(b *pgx.Batch) {
		b.Queue(restoredSQL, int64(g.Generation()), n.ID, n)
		b.Queue(generationSQL, int64(g.Generation()))
	})
	if err != nil {
		return fmt.Errorf("store the fleet's generation: %w", err)
	}
	e.generation = g.Generation()
	return nil
}

func queueNews(b *pgx.Batch, news alarmNews, now time.Time) {
	for _, f := range slices.Concat(news.raised, news.ended, news.forgotten) {
		b.Queue(`DELETE FROM forge.fleet_alarms WHERE (code, subject) = ($1, $2)`, f.Code, f.Subject)
	}
	for _, f := range news.raised {
		b.Queue(`INSERT INTO forge.fleet_alarms (code, subject, finding, told_at) VALUES ($1, $2, $3, $4)`, f.Code, f.Subject, f, now)
	}
	for _, n := range slices.Concat(messages(news.ended, true, now), messages(news.raised, false, now)) {
		b.Queue(`INSERT INTO forge.notifications (id, message) VALUES ($1, $2)`, n.ID, n)
	}
}
