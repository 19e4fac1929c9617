// The daemon's audit log.

package daemon

import (
	"context"

	"github.com/forgeyard/forgeyard/cluster"
)

func (d *Daemon) openAudit() { d.audit = signedAudit{d: d, next: d.store.Audit()} }

// signedAudit adds this node and the epoch that it knows to records that name none.
type signedAudit struct {
	d    *Daemon
	next cluster.Audit
}

func (a signedAudit) Record(ctx context.Context, r cluster.AuditRecord) error {
	if r.Node.IsZero() {
		r.Node, r.Epoch = a.d.signs()
	}
	return a.next.Record(ctx, r)
}
