// This file stores audit records. The app role can append them, but cannot change or delete them.

package store

import (
	"context"
	"fmt"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster"
)

type audit struct{ s *Store }

// Audit returns the writer of audit records.
func (s *Store) Audit() cluster.Audit { return audit{s} }

// maxAuditText limits each text field of a record, in bytes. Longer text is truncated.
const maxAuditText = 1024

// auditable converts s to text that PostgreSQL accepts, and ends it with "…" if it was truncated. Targets and details
// come from clients, which must not be able to evade the audit log by sending invalid text.
func auditable(s string) string {
	const cut = "…"
	text := Text(s, maxAuditText+utf8.UTFMax)
	if len(text) <= maxAuditText {
		return text
	}
	return Text(text, maxAuditText-len(cut)) + cut
}

// Record appends one record, with a timestamp from the database's clock.
func (a audit) Record(ctx context.Context, r cluster.AuditRecord) error {
	_, err := a.s.Exec(ctx, `INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
		VALUES (coordination.clock(), $1, $2, $3, $4, $5, $6, $7)`,
		auditable(r.Actor), auditable(r.Action), auditable(r.Target), auditable(r.Outcome), auditable(r.Detail), r.Node.String(), int64(r.Epoch))
	if err != nil {
		return fmt.Errorf("audit: %w", err)
	}
	return nil
}
