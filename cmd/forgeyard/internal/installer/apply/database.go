// This file defines what installing a daemon needs from PostgreSQL.

package apply

import (
	"context"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Database wraps the methods of package setup that connect to PostgreSQL.
type Database interface {
	Admissions(context.Context, setup.Tickets) (map[string]setup.Admission, error)
	ConnectionNotes(context.Context, setup.Fleet) []string
	WriteTickets(context.Context, setup.Tickets) error
}

// Postgres is the real Database.
type Postgres struct{}

// Admissions implements Database.
func (Postgres) Admissions(ctx context.Context, t setup.Tickets) (map[string]setup.Admission, error) {
	return t.Admissions(ctx)
}

// ConnectionNotes implements Database.
func (Postgres) ConnectionNotes(ctx context.Context, f setup.Fleet) []string {
	return f.ConnectionNotes(ctx)
}

// WriteTickets implements Database.
func (Postgres) WriteTickets(ctx context.Context, t setup.Tickets) error {
	_, err := t.Write(ctx)
	return err
}
