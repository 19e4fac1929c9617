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

// UseTicket recovers the Raft quorum from a restore ticket, which `forgeyard fleet restore` leaves in
// the data directory. It does nothing if there is no such ticket.
func UseTicket(ctx context.Context, cfg config.Config) (err error) {
	ticket, _ := firststart.Read(cfg.DataDir) // The error is ignored. If the daemon needs the first-start ticket, it reports the error itself.
	if ticket.Restore == nil {
		return nil
	}
	s, err := Open(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	// Restore the Raft state only once. A second restore would undo everything that has happened since the first.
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
