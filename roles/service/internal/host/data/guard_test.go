// This file tests lost volumes, hand-overs and restores on one host.

package data

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/home"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestHomeHostStartsNothingIfOneVolumeIsMissing(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.write("dumps/socket", "")
		f.settle()
		require.NoError(t, os.Remove(f.dir.Volumes("dumps/socket")))
		f.Close(f.facts.Base)
		f.reboot()
		require.Empty(t, f.settle().Problem, "the service has emptied that volume while it stopped")

		elsewhere := filepath.Join(string(f.dir), "unmounted")
		require.NoError(t, os.Rename(f.dir.Volumes("rows"), elsewhere))
		f.reboot()
		require.Contains(t, f.settle().Refusal, "of the volume rows")
		require.Equal(t, home.Nothing, f.Guard.Permit().Runs)
		f.Follow(&wire.Order{Handover: &wire.Handover{Rollout: "move", Step: wire.Copied}}, "")
		require.Contains(t, f.settle().Handover.Failure, "nothing to hand over")

		require.NoError(t, os.Rename(elsewhere, f.dir.Volumes("rows")))
		f.reboot()
		require.Empty(t, f.settle().Problem)
		require.Equal(t, home.Service, f.Guard.Permit().Runs)
	})
}

func TestMovingVolumesRereadsAllFilesAndFailsIfTheServiceWasKilled(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		step := func(h wire.Handover) *wire.HandoverReport {
			f.Follow(&wire.Order{Handover: &h}, "")
			return f.settle().Handover
		}
		require.EqualValues(t, len("many rows"), step(wire.Handover{Rollout: "A", Step: wire.Copied}).Bytes)
		require.NotEmpty(t, step(wire.Handover{Rollout: "A", Step: wire.Stopped, Backup: true}).Snapshot)
		require.Equal(t, []string{"partial reread", "stopped urgent"}, f.copies)

		f.killed = "the process was killed"
		require.Contains(t, step(wire.Handover{Rollout: "B", Step: wire.Stopped, Backup: true}).Failure, f.killed)
		require.Equal(t, wire.Stopped, step(wire.Handover{Rollout: "C", Step: wire.Stopped}).Step, "a restore does not need the last writes")
		f.LeaveFleet()
		require.Nil(t, f.settle().Handover)
		require.Equal(t, home.Service, f.Guard.Permit().Runs)
	})
}

func TestRestoredVolumesStayOnlyIfTheRestoreGoesLive(t *testing.T) {
	withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
		f.backUp()
		f.write("rows/table", "a mistake")
		try := func(id string) {
			o := wire.Rollout{ID: id, Candidate: *f.facts.Base, Restore: &wire.Restore{}}
			chosen, err := f.Restores.Check(t.Context(), o)
			require.NoError(t, err)
			_, err = f.Restores.Fill(t.Context(), o, chosen, nil, nil)
			require.NoError(t, err)
			f.facts.Restore = id
			f.settle()
			require.Equal(t, home.Candidate, f.Guard.Permit().Runs)
			f.facts.Restore = ""
		}
		try("A")
		f.reboot()
		f.Guard.Sweep("A", false, "")
		f.settle()
		require.Equal(t, "a mistake", f.table())

		try("B")
		f.Follow(&wire.Order{Home: &wire.Home{Number: 2, Host: "a", Here: true, Rollout: "B", Restored: true}}, "")
		f.Guard.Sweep("B", false, "")
		require.Equal(t, []model.SetAside{{Path: f.dir.SetAside("B"), Bytes: int64(len("a mistake"))}}, f.settle().SetAside)
		require.Equal(t, "many rows", f.table())
		require.True(t, f.effects.DropBase)
		require.NoDirExists(t, f.dir.Restoring("A"))
	})
}

func TestRestoreOfAnUnsuitableSnapshotIsRefused(t *testing.T) {
	for want, change := range map[string]func(*fixture, *wire.Rollout){
		"has only 1.0 MiB free":          func(f *fixture, _ *wire.Rollout) { f.free = 1 << 20 },
		"is not a complete snapshot":     func(_ *fixture, o *wire.Rollout) { o.Restore.Snapshot = "0000aaaa" },
		"is missing from the repository": func(f *fixture, _ *wire.Rollout) { f.settings.Last.ID = "0000aaaa" },
		"such as 0000aaaa": func(f *fixture, _ *wire.Rollout) {
			f.settings.Shrunk, f.settings.Sound = "it has shrunk", model.Snapshot{ID: "0000aaaa", Bytes: 1 << 20}
		},
		"no complete snapshot of db/new": func(f *fixture, _ *wire.Rollout) { f.settings.Of = "db/new" },
		"has no volume index":            func(_ *fixture, o *wire.Rollout) { o.Candidate.Revision.Service.Volumes["index"] = "index" },
		"does not fit on the disk": func(f *fixture, o *wire.Rollout) {
			f.free, o.Restore.Move, o.Restore.Snapshot = 0, true, f.settings.Last.ID
		},
		"holds the files of version 1": func(_ *fixture, o *wire.Rollout) {
			o.Candidate.Revision.Version, o.Candidate.Revision.Service.Backup.Load = "2", []string{"load"}
		},
	} {
		withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
			f.settings.Last = f.backUp().Taken
			o := wire.Rollout{ID: "A", Candidate: *f.facts.Base, Restore: &wire.Restore{}}
			change(f, &o)
			chosen, err := f.Restores.Check(t.Context(), o)
			if err == nil {
				_, err = f.Restores.Fill(t.Context(), o, chosen, nil, nil)
			}
			require.ErrorContains(t, err, want)
		})
	}
}

func TestServerLoadsItsDumpFromElsewhereOnlyIfThatIsNamed(t *testing.T) {
	withHome(t, model.BackupSteps{Kind: model.BackupPostgres}, func(t *testing.T, f *fixture) {
		f.onDump = func() error { f.write("dumps/db.dump", "rows"); return nil }
		fetch := func(snapshot string) error {
			o := wire.Rollout{ID: "A", Candidate: *f.facts.Base, Restore: &wire.Restore{Snapshot: snapshot}}
			chosen, err := f.Restores.Check(t.Context(), o)
			require.NoError(t, err)
			_, err = f.Restores.Fill(t.Context(), o, chosen, nil, nil)
			return err
		}
		f.settings.Last = f.backUp().Taken
		require.NoError(t, fetch(""))

		f.onDump = func() error { f.write("dumps/db.dump", "rows"); f.write("dumps/database.sql", ""); return nil }
		f.settings.Last = f.backUp().Taken
		require.ErrorContains(t, fetch(""), "forgeyard env restore db/production "+f.settings.Last.ID)
		require.NoError(t, fetch(f.settings.Last.ID))
	})
}

func TestEmptyVolumeBlocksStartupOnlyIfEmptiedWhileTheServiceWasStopped(t *testing.T) {
	for stopped, want := range map[bool]home.Runs{false: home.Service, true: home.Nothing} {
		withHome(t, model.BackupSteps{}, func(t *testing.T, f *fixture) {
			if stopped {
				f.Close(f.facts.Base)
			}
			require.NoError(t, os.Remove(f.dir.Volumes("rows/table")))
			f.reboot()
			f.settle()
			require.Equal(t, want, f.Guard.Permit().Runs)
		})
	}
}
