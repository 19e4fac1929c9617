// This file tests dumps that fail or do not fit on the disk.

package data

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func TestDumpStopsBeforeTheDiskIsFullAndDeletesItsFiles(t *testing.T) {
	const megabyte = 1 << 20
	for _, c := range []struct {
		free, size int64
		fits       bool
	}{{1000, 700, true}, {1000, 900, false}, {100, 10, true}, {100, 200, false}} {
		withHome(t, model.BackupSteps{Kind: model.BackupPostgres}, func(t *testing.T, f *fixture) {
			f.free = c.free * megabyte
			f.write("dumps/notes", "of the operator")
			f.script = func(ctx context.Context, _ *output.Tail) error {
				f.write("dumps/db.dump", "rows")
				for range c.size {
					f.changeRoom(func() { f.free -= megabyte })
					if err := backoff.Sleep(ctx, time.Millisecond); err != nil {
						return err
					}
				}
				return nil
			}
			_, err := f.task(model.BackupTask, false)
			if c.fits {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, "disk")
			require.Positive(t, f.free)
			left, err := os.ReadDir(f.dir.Volumes("dumps"))
			require.NoError(t, err)
			require.Len(t, left, 1)
			require.Equal(t, "notes", left[0].Name())
		})
	}
}

func TestFailedDumpNamesItsCause(t *testing.T) {
	withHome(t, model.BackupSteps{Dump: []string{"dump"}}, func(t *testing.T, f *fixture) {
		f.script = func(_ context.Context, last *output.Tail) error {
			_, _ = fmt.Fprint(f.cfg.Output.Writer("1", last), "error: out of memory\n", strings.Repeat("table\n", 9000))
			return process.ExitError{Code: 1}
		}
		_, err := f.task(model.BackupTask, false)
		require.ErrorContains(t, err, "out of memory")
		require.Equal(t, "many rows", f.table(), "a service's own dump may share a volume with its data")
	})
}

func TestRestorePassesOnTheWarningsOfItsLoad(t *testing.T) {
	withHome(t, model.BackupSteps{Kind: model.BackupPostgres}, func(t *testing.T, f *fixture) {
		f.onDump = func() error { f.write("dumps/db.dump", "rows"); return nil }
		f.backUp()
		f.script = func(_ context.Context, last *output.Tail) error {
			_, err := fmt.Fprint(f.cfg.Output.Writer("1", last), "loading\n", model.LogWarning+"small is NOT VALID\n")
			return err
		}
		o := wire.Rollout{ID: "A", Candidate: *f.facts.Base, Restore: &wire.Restore{}}
		p, err := f.Restores.Fill(t.Context(), o, nil, nil, nil)
		require.NoError(t, err)
		warning, err := f.Restores.Finish(t.Context(), o.Candidate.Revision, *p, new(output.Tail))
		require.NoError(t, err)
		require.Equal(t, "small is NOT VALID", warning)
	})
}
