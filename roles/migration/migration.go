// Package migration implements the MigrationCoordinator role. A starting daemon makes only additive changes to the database schema.
// Once every member supports the new schema, this role does the rest: it backfills rows in fenced batches, and drops the unused parts.
package migration

import (
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/migrations"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/migration/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

// These are the kinds of [Step].
const (
	Backfill = model.Backfill
	Contract = model.Contract
)

// Step is one migration step: either a backfill, which updates rows, or a contract step, which drops old schema.
// Steps run in order, each once. Once a step has been shipped, every later Forgeyard version must keep listing it.
type Step struct {
	Name    string // lower-case letters, digits, dots, - and _; it never changes
	Kind    model.Kind
	Summary string

	// SQL of a backfill is one data-modifying statement, run as the app role. It changes at most $2 rows whose key
	// is above the text $1, in key order, and returns each key in a column named key. $1 is "" in the first batch.
	// The backfill ends with the first batch that returns no row.
	//
	// SQL of a contract is any number of statements, run as the owner role in one transaction.
	SQL       string
	BatchSize int // the rows in one batch of a backfill; defaults to 1,000

	// Feature, if set, is the feature version that must be active before this step runs. That guarantees
	// that no daemon with an older binary is in the cluster.
	Feature fsm.FeatureVersion
	// Floor, if set, is the minimum schema version that a binary must support once this step has run. Older
	// binaries then refuse to start. It is meant for contract steps, which remove parts of the schema.
	Floor Floor
}

// Floor describes the oldest binary that can still use the database after a contract step has dropped old schema.
type Floor struct {
	Module  string // one of migrations.Modules
	Version int64  // the minimum schema version of Module that the binary must have
	Build   string // the first Forgeyard version that has this schema version, for the error message
}

var stepName = regexp.MustCompile(`^[a-z][a-z0-9._-]{0,127}$`)

func (s Step) check() error {
	reached := func(m migrations.Module) bool { return m.Name == s.Floor.Module && m.Version() >= s.Floor.Version }
	switch {
	case !stepName.MatchString(s.Name):
		return fmt.Errorf("the step's name does not match %s", stepName)
	case s.Kind != model.Backfill && s.Kind != model.Contract || s.SQL == "" || s.BatchSize < 0:
		return fmt.Errorf("the step needs SQL, the kind %s or %s, and a batch size that is not negative", model.Backfill, model.Contract)
	case s.Floor != Floor{} && (s.Kind != model.Contract || s.Floor.Version < 1 || !slices.ContainsFunc(migrations.Modules(), reached)):
		return fmt.Errorf("only a contract step may set Floor, and Floor must be a schema version that this binary knows")
	}
	return nil
}

// Config holds the subsystem's steps and dependencies.
type Config struct {
	Steps        []Step
	Store        *store.Store
	OwnerDSN     string // "" when this daemon may not change the schema
	Coordination cluster.Backend
	Scopes       *exclusive.Operations
	Endpoint     *transport.Endpoint // nil in standalone mode
	Bus          *events.Bus
	Logger       *slog.Logger
}

// System is the migration subsystem of one daemon: the coordinator role and the HTTP routes. The progress of migrations is stored only in PostgreSQL.
type System struct {
	cfg  Config
	wake *loop.Wake
}

// New validates the migration steps in cfg, and returns a System for them.
func New(cfg Config) (*System, error) {
	var names []string
	for _, step := range cfg.Steps {
		if err := step.check(); err != nil {
			return nil, fmt.Errorf("migration step %q: %w", step.Name, err)
		}
		if slices.Contains(names, step.Name) {
			return nil, fmt.Errorf("migration step %q is listed twice", step.Name)
		}
		names = append(names, step.Name)
	}
	s := &System{cfg: cfg, wake: loop.NewWake()}
	cfg.Bus.Subscribe(events.Migrations, s.wake.Notify)
	if cfg.Endpoint != nil {
		cfg.Endpoint.Handle(transport.FamilyControl, methodSteps, func(context.Context, transport.Peer, []byte) (any, error) { return names, nil })
	}
	return s, nil
}
