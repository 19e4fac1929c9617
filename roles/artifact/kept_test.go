// Tests of the kept area.

package artifact

import (
	"bytes"
	"io"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestKeptBlobsAreOutOfTheCollectorsReach(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		ctx, data := t.Context(), content(1, 3000)
		k, err := KeptIn(r.Store)
		require.NoError(t, err)
		b, err := k.Put(ctx, bytes.NewReader(data), Want{})
		require.NoError(t, err)
		require.Empty(t, all(t, r.Store), "the collector lists no kept blob")

		// The same bytes as a job's output are collected; the kept copy stays.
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
		_, err = k.Stat(ctx, DigestOf([]byte("other")))
		require.ErrorIs(t, err, ErrMissing)
	})
}

func TestDamagedKeptBlobIsMissingUntilItIsRepaired(t *testing.T) {
	eachStore(t, func(t *testing.T, r *rig) {
		ctx, data := t.Context(), content(1, 3000)
		k, err := KeptIn(r.Store)
		require.NoError(t, err)
		ofOtherDaemon, err := KeptIn(r.Store)
		require.NoError(t, err)
		area := k.(damageNoting)
		r.Store = area.Store // so that rot damages the kept copy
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
