// This file tests a forge that hangs or refuses requests, and a disk that fills up.

package git

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestBlockedReadOfALocalRepositoryTimesOut(t *testing.T) {
	folder, g := t.TempDir(), New(t.TempDir(), nil)
	pipe := filepath.Join(folder, "HEAD")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	for range 2 {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		_, err := g.List(ctx, Remote{URL: folder}, Fingerprint{})
		cancel()
		require.ErrorContains(t, err, "read the folder "+folder)
	}
	require.NoError(t, os.WriteFile(pipe, nil, 0o600)) // Unblock the abandoned read.
}

func TestHungForgeDoesNotBlockOtherForges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := New("", nil)
		for range allSlots {
			release, err := g.slot(t.Context(), "hung")
			require.NoError(t, err)
			defer release()
		}
		began := time.Now()
		for _, other := range []string{"well", ""} {
			release, err := g.slot(t.Context(), other)
			require.NoError(t, err)
			release()
		}
		require.Zero(t, time.Since(began))
	})
}

// mirrorWith creates a mirror that contains an extra file with the given name.
func mirrorWith(t *testing.T, g *Git, repository int64, name string) (m *Mirror, path string) {
	m = g.Mirror(repository, "")
	path = filepath.Join(m.dir, name)
	require.NoError(t, m.create())
	require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o700))
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	return m, path
}

func TestRefusedFetchKeepsTheMirrorAndRemovesPartialPacks(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("WWW-Authenticate", `Basic realm="git"`)
		w.WriteHeader(http.StatusUnauthorized)
	}))
	defer server.Close()
	g := New(t.TempDir(), nil)
	_, broken := mirrorWith(t, g, 1, "objects/pack/tmp_pack_1")
	m, kept := mirrorWith(t, g, 1, "description")
	err := m.Fetch(t.Context(), Remote{URL: server.URL + "/shop.git", Authorization: "Basic eDp5"})
	require.True(t, Refused(err), err)
	require.FileExists(t, kept)
	require.NoFileExists(t, broken)
}

func TestMirrorsLeaveFreeDiskSpace(t *testing.T) {
	g := New(t.TempDir(), nil)
	m, kept := mirrorWith(t, g, 1, "description")
	idle, ofIdle := mirrorWith(t, g, 2, "description")
	_, ofRemoved := mirrorWith(t, g, 3, "description")
	require.NoError(t, g.Tidy(t.Context(), func(id int64) bool { return id == 3 }))
	require.NoFileExists(t, ofRemoved)
	require.FileExists(t, ofIdle)

	require.NoError(t, os.Chtimes(filepath.Join(idle.dir, "HEAD"), time.Time{}, time.Now().Add(-2*idleAfter)))
	free := []int64{11, 9} // the free space before the fetch, and while it runs
	g.disk = func(string) (now, size int64, err error) {
		now, free = free[0], free[len(free)-1:]
		return now, 100, nil
	}
	require.ErrorIs(t, g.withinReserve(t.Context(), func(ctx context.Context) error { <-ctx.Done(); return context.Cause(ctx) }), errNoRoom)
	require.NoFileExists(t, ofIdle)
	require.ErrorIs(t, m.Fetch(t.Context(), Remote{URL: t.TempDir()}), errNoRoom)
	require.FileExists(t, kept)
}

func TestTooOldGitIsReported(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for version, usable := range map[string]bool{"1.8.3.1": false, "2.9.5": false, "2.30.2": false, "2.31.0": true, "2.100.1": true, "3.0.0": true} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, "git"), []byte("#!/bin/sh\necho git version "+version), 0o700))
		require.Equal(t, usable, New("", nil).Usable(t.Context()) == nil, version)
	}
}
