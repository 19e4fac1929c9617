// This file detects receivers whose deliveries keep failing.

package notify

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// CodeUndelivered is the code that is reported when deliveries to a receiver have been failing for minutes.
const CodeUndelivered = "FY-NOTIFY-010"

// testedSQL records the time of a receiver's last successful test message, in the column "position" of a row in forge.conditions.
const testedSQL = `
INSERT INTO forge.conditions VALUES ('receiver/' || $1, '', extract(epoch FROM coordination.clock()) * 1000)
ON CONFLICT (subject) DO UPDATE SET position = excluded.position`

// undeliveredSQL selects the failing receivers. A receiver is failing if the last message attempted was
// abandoned, or is still undelivered after five minutes. A later successful test notification clears that
// state: permanently for an abandoned message, and until the maximum backoff has passed for a pending one.
const undeliveredSQL = `
SELECT r.name, last.detail FROM unnest($1::text[]) r (name), LATERAL (
  SELECT d.state, d.detail, n.at FROM forge.notification_deliveries d JOIN forge.notifications n ON n.ordinal = d.notification
   WHERE d.receiver = r.name AND d.attempts > 0 ORDER BY d.notification DESC LIMIT 1) last
 WHERE (last.state = 'Failed' OR last.state = 'Pending' AND last.at < coordination.clock() - interval '5 min')
   AND NOT EXISTS (
     SELECT FROM forge.conditions c, to_timestamp(c.position / 1000.0) tested
      WHERE c.subject = 'receiver/' || r.name AND tested BETWEEN last.at AND coordination.clock() + interval '1 s'
        AND (last.state = 'Failed' OR tested > coordination.clock() - interval '80 min'))`

// noteTested records which receivers have accepted a test notification, so that doctor stops reporting them
// as failing. A database error is only logged, because testing the receivers must work without PostgreSQL.
func (n Notifier) noteTested(ctx context.Context, results []model.NotificationDelivery) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	for _, r := range results {
		if r.State != model.Published {
			continue
		}
		if _, err := n.Store.Exec(ctx, testedSQL, r.Receiver); err != nil {
			n.Logger.Warn("cannot record that a receiver has accepted its test message", "receiver", r.Receiver, "err", err)
		}
	}
}

// Findings reports the receivers whose deliveries keep failing. An unavailable database is reported by a separate
// finding.
func (n Notifier) Findings(ctx context.Context) (findings []health.Finding) {
	var failing []struct{ Receiver, Detail string }
	if writable, _ := n.Store.Writable(); !writable || len(n.Receivers) == 0 ||
		n.Store.Batch(ctx, func(b *pgx.Batch) { query.Structs(b, &failing, undeliveredSQL, n.emptyList().Receivers) }) != nil {
		return nil
	}
	for _, f := range failing {
		findings = append(findings, health.Finding{
			Code: CodeUndelivered, Severity: health.SeverityWarning, Subject: "receiver/" + f.Receiver,
			Summary: fmt.Sprintf("notifications do not reach %s",
				f.Receiver), Evidence: f.Detail, Fix: "correct the receiver, and try it: forgeyard notify test " + f.Receiver,
		})
	}
	return findings
}

// reachesNobody reports whether receivers are configured, but none of them gets the messages about the fleet's own health.
func (n Notifier) reachesNobody(ctx context.Context) bool {
	return len(n.Receivers) > 0 && len(n.Findings(ctx)) == len(n.Receivers)
}
