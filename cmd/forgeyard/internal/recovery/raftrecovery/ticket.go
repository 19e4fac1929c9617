// This file imports the backed-up state into the first daemon of a restored fleet, before that daemon starts.

package raftrecovery

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
)

const actionRestore = "fleet.restore"

// UseTicket recovers the quorum from the state in a ticket of forgeyard fleet restore. Without such a ticket it does nothing.
func UseTicket(ctx context.Context, cfg config.Config) (err error) {
	ticket, _ := firststart.Read(cfg.DataDir) // An error is ignored here, because the daemon reports a ticket that it needs but cannot read.
	if ticket.Restore == nil {
		return nil
	}
	s, err := Open(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	// Import only once: a second import would undo everything that has happened since the first.
	if state, _, unreadable := s.files.Read(); unreadable != nil || !state.View().Initialised() {
		if err := s.restore(ctx, *ticket.Restore); err != nil {
			return err
		}
	}
	if err := s.audit(ctx, actionRestore, "accepted", ticket.Restore.Detail); err != nil {
		return err
	}
	return firststart.Remove(cfg.DataDir)
}

func (s *Stopped) restore(ctx context.Context, r firststart.Restoring) error {
	from := Source{Snapshot: filepath.Join(s.cfg.DataDir, "restored.snapshot"), SHA256: digest(r.State), used: r.Above}
	defer os.Remove(from.Snapshot)
	if err := os.WriteFile(from.Snapshot, r.State, 0o600); err != nil {
		return err
	}
	_, err := s.Recover(ctx, from, s.files.Self.Cluster.String())
	return err
}
