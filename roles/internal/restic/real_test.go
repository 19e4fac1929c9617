//go:build e2e

// This file tests the client with the real restic of Debian and of conda-forge.

package restic

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func withEachRestic(t *testing.T, test func(t *testing.T, c Client)) {
	cache, err := os.UserCacheDir()
	require.NoError(t, err)
	for name, path := range map[string]string{"Debian": os.Getenv("PATH"), "conda-forge": filepath.Join(cache, "forgeyard/conda/restic/bin")} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("PATH", path)
			program, version, err := new(Program).Find()
			if err != nil {
				sample.Unavailable(t, "restic is missing; make programs installs it")
			}
			access := Access{Address: t.TempDir(), Of: "shop/production", Origin: ours, Secrets: map[string]string{"RESTIC_PASSWORD": "test"}, Log: io.Discard}
			c := Client{Access: access, Version: version, Dir: t.TempDir()}
			c.Run = func(ctx context.Context, call Call) error {
				cmd := exec.CommandContext(ctx, program, append(call.Args, "--no-cache")...)
				for name, value := range call.Env {
					cmd.Env = append(cmd.Env, name+"="+value)
				}
				cmd.Dir, cmd.Stdout, cmd.Stderr = c.Dir, call.Output, call.Errors
				cmd.Stdin = call.Input
				return cmd.Run()
			}
			require.NoError(t, errors.Join(c.Init(t.Context()), os.WriteFile(filepath.Join(c.Dir, "rows"), make([]byte, 1<<20), 0o600)))
			test(t, c)
		})
	}
}

func TestIncompleteSnapshotNeverReplacesACompleteOne(t *testing.T) {
	withEachRestic(t, func(t *testing.T, c Client) {
		ctx, contents := t.Context(), Contents{Paths: []string{"rows"}, Version: "1"}
		complete, err := c.Backup(ctx, contents)
		require.NoError(t, err)
		failing := c
		failing.Run = func(ctx context.Context, call Call) error {
			switch call.Args[0] {
			case "tag":
				return nil
			case "backup":
				if err := c.Run(ctx, call); err != nil {
					return err
				}
				return exit(incomplete)
			}
			return c.Run(ctx, call)
		}
		_, err = failing.Backup(ctx, contents)
		require.ErrorContains(t, err, "restic has not changed the snapshot's tag")
		outcome, err := Conclude(ctx, failing, complete, Retention{Keep: Keep{Last: 1}})
		require.ErrorContains(t, err, "may still be tagged as complete")
		require.Equal(t, []Snapshot{complete}, outcome.Snapshots)

		require.NoError(t, c.markIncomplete(ctx, "0123abcd"), "a snapshot that is gone must not block the others")
		require.NoFileExists(t, c.incompleteFile())
		l, err := c.List(ctx)
		require.NoError(t, err)
		require.Len(t, l.Complete, 1)
		require.Equal(t, ours, l.Partial[0].Origin)
	})
}

func TestClientReadsProgressSizesAndDamageFromRealRestic(t *testing.T) {
	withEachRestic(t, func(t *testing.T, c Client) {
		ctx, steps := t.Context(), 0
		require.NoError(t, os.Truncate(filepath.Join(c.Dir, "rows"), 200<<20))
		output := &backupOutput{log: t.Output(), progressed: func() { steps++ }}
		_, err := c.once(ctx, Call{Args: []string{"backup", "rows"}, Env: map[string]string{"RESTIC_PROGRESS_FPS": "60"}, Output: &lineWriter{each: output.add}})
		require.NoError(t, err)
		require.NotZero(t, steps)

		size, err := c.Size(ctx, output.id)
		require.NoError(t, err)
		require.Equal(t, []int64{200 << 20, 200 << 20}, []int64{size, output.bytes})
		least, err := c.LeastSpace(ctx, output.id, size)
		require.NoError(t, err)
		require.Equal(t, c.Version.has(sparseRestores), least < 1<<20, "holes need no space")

		junk := []byte(strings.Repeat("not a snapshot", 10))
		require.NoError(t, os.WriteFile(fmt.Sprintf("%s/snapshots/%x", c.Address, sha256.Sum256(junk)), junk, 0o600))
		l, err := c.List(ctx)
		require.NoError(t, err)
		require.NotEmpty(t, l.Unreadable)
		require.ErrorIs(t, c.Check(ctx, false), ErrDamaged)
	})
}

func TestRealInterimSnapshotIsListedApart(t *testing.T) {
	withEachRestic(t, func(t *testing.T, c Client) {
		ctx := t.Context()
		c.Origin.Number++
		taken, err := c.Backup(ctx, Contents{Paths: []string{"rows"}, Version: "1", Interim: true})
		require.NoError(t, err)
		l, err := c.List(ctx)
		require.NoError(t, err)
		require.Empty(t, l.Complete)
		require.Empty(t, l.Partial)
		require.Len(t, l.Interim, 1)
		require.Equal(t, taken.ShortID(), l.Interim[0].ShortID())
	})
}

func TestRealResticReportsItsProgress(t *testing.T) {
	withEachRestic(t, func(t *testing.T, c Client) {
		// restic prints no progress of a short backup, so the input ends only once it has done so.
		input, feed := io.Pipe()
		c.Observer.Progressed = func() { _ = feed.Close() }
		go func() {
			for block := make([]byte, 1<<16); ; {
				if _, err := feed.Write(block); err != nil {
					return
				}
			}
		}()
		defer feed.Close()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		context.AfterFunc(ctx, func() { _ = feed.Close() })
		_, err := c.Backup(ctx, Contents{Paths: []string{"rows"}, Input: input})
		require.NoError(t, err)

		steps := 0
		c.Observer.Progressed = func() { steps++ }
		require.NoError(t, c.Check(t.Context(), true))
		require.NotZero(t, steps)
	})
}
