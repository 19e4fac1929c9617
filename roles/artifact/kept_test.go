// This file tests the kept area, which holds the blobs of releases and deployments.

package artifact

import (
	"bytes"
	"context"
	"io"
	"os"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

func TestDeletingAJobOutputKeepsAnIdenticalReleaseBlob(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		ctx, data := t.Context(), content(1, 3000)
		k, err := KeptIn(r.Store)
		require.NoError(t, err)
		b, err := k.Put(ctx, bytes.NewReader(data), Want{})
		require.NoError(t, err)
		require.Empty(t, all(t, r.Store), "the collector lists no kept blob")

		// Store the same bytes again, this time as a job's output. Deleting that output must not delete the release's blob.
		put(t, r.Store, data)
		future := cutoff(t, r.Store, -time.Hour)
		gone, err := r.Store.Delete(ctx, b.Digest, future)
		require.NoError(t, err)
		require.True(t, gone)
		_, err = r.Store.Tidy(ctx, future)
		require.NoError(t, err)

		body, _, err := k.Get(ctx, b.Digest)
		require.NoError(t, err)
		defer body.Close()
		got, err := io.ReadAll(body)
		require.NoError(t, err)
		require.Equal(t, data, got)
		_, err = k.Stat(ctx, model.DigestOf([]byte("other")))
		require.ErrorIs(t, err, ErrMissing)
	})
}

func TestDamagedReleaseBlobCountsAsMissingUntilItIsRepaired(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		ctx, data := t.Context(), content(1, 3000)
		k, err := KeptIn(r.Store)
		require.NoError(t, err)
		ofOtherDaemon, err := KeptIn(r.Store)
		require.NoError(t, err)
		area := k.(damageNoting)
		r.Store = area.Store // Point the fixture at the store of release blobs, so that the fixture's function `rot` corrupts the blob there.
		d := put(t, area, data)
		for name, repairer := range map[string]Store{"by a build": area, "by a backup or an older daemon, which leave the note": area.Store} {
			r.rot(d)
			require.ErrorIs(t, readThrough(ctx, area, d), ErrCorrupt)
			_, err = ofOtherDaemon.Stat(ctx, d)
			require.ErrorIs(t, err, ErrMissing)

			put(t, repairer, data)
			_, err = ofOtherDaemon.Stat(ctx, d)
			require.NoError(t, err, name)
			require.NoError(t, readThrough(ctx, area, d), name)
			note, err := area.notes.ReadNote(ctx, damageNote(d))
			require.NoError(t, err)
			require.Nil(t, note, name)
		}
	})
}

func TestSlowDownloadDoesNotMarkARepairedBlobAsDamaged(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		ctx, data := t.Context(), content(1, 3000)
		k, err := KeptIn(r.Store)
		require.NoError(t, err)
		area := k.(damageNoting)
		r.Store = area.Store
		d := put(t, area, data)
		r.rot(d)
		r.pass(time.Minute)
		slow, _, err := area.Get(ctx, d)
		require.NoError(t, err)
		defer slow.Close()

		put(t, area, data)
		_, err = io.ReadAll(slow)
		require.ErrorIs(t, err, ErrCorrupt)
		note, err := area.notes.ReadNote(ctx, damageNote(d))
		require.NoError(t, err)
		require.Empty(t, string(note))
	})
}

// faultyReads wraps a Store to inject read faults. It serves blob contents from the reader that its function "body" returns.
type faultyReads struct {
	Store
	body func() io.ReadCloser
}

func (s *faultyReads) Get(ctx context.Context, d model.Digest) (io.ReadCloser, int64, error) {
	b, err := s.Stat(ctx, d)
	return verify(s.body(), b, explainFile), b.Size, err
}

func TestUnreadableReleaseBlobCountsAsMissingOnlyWhileReadsFail(t *testing.T) {
	data := content(1, 3000)
	eio := func() io.ReadCloser {
		return io.NopCloser(iotest.ErrReader(&os.PathError{Op: "read", Err: syscall.EIO}))
	}
	intact := func() io.ReadCloser { return io.NopCloser(bytes.NewReader(data)) }
	corrupt := func() io.ReadCloser { return io.NopCloser(bytes.NewReader(data[1:])) }
	slow := func() io.ReadCloser { r, _ := io.Pipe(); return r }
	for name, c := range map[string]struct {
		download, recheck func() io.ReadCloser
		want              error
	}{
		"EIO again":                       {eio, eio, ErrMissing},
		"EIO, then readable":              {eio, intact, nil},
		"EIO, then too slow to check":     {eio, slow, nil},
		"corrupt, then too slow to check": {corrupt, slow, ErrMissing},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				k, err := KeptIn(newFileRig(t).Store)
				require.NoError(t, err)
				area := k.(damageNoting)
				d := put(t, area, data)
				disk := &faultyReads{area.Store, c.download}
				area.Store = disk
				require.Error(t, readThrough(t.Context(), area, d))

				disk.body = c.recheck
				_, err = area.Stat(t.Context(), d)
				require.ErrorIs(t, err, c.want)
			})
		})
	}
}
