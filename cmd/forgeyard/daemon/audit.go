// The daemon's audit log.

package daemon

import "github.com/forgeyard/forgeyard/cmd/forgeyard/internal/audit"

func (d *Daemon) openAudit() {
	d.audit = audit.New(audit.Config{Store: d.store, Dir: d.cfg.DataDir, Signer: d.signs, Now: d.out.Now, Logger: d.log})
	d.background("audit", d.audit.Run)
}
