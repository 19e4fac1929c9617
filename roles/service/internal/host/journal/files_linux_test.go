// This file tests the journal of ordinary files.

package journal

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
	"github.com/forgeyard/forgeyard/testkit/corpus"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func noise(size int) []byte {
	content := make([]byte, size)
	_, _ = rand.Read(content)
	return content
}

func nothing() {}

// change does one thing that an application may do. Many fail, because the paths are drawn from a few.
func (r *rig) change(t *rapid.T) {
	drawPath := func() string {
		names := rapid.SliceOfN(rapid.SampledFrom([]string{"a", "b", "c %41\xff\n"}), 1, 3).Draw(t, "path")
		return r.live(strings.Join(names, "/"))
	}
	path, other := drawPath(), drawPath()
	content := noise(rapid.SampledFrom([]int{0, 10, blockSize, 3*blockSize + 1, largeFile + 5}).Draw(t, "size"))
	edit := func(flags int, f func(*os.File)) {
		if file, err := os.OpenFile(path, os.O_WRONLY|unix.O_NOFOLLOW|flags, 0o640); err == nil {
			f(file)
			_ = file.Close()
		}
	}
	rapid.SampledFrom([]func(){
		func() { edit(os.O_CREATE|os.O_TRUNC, func(f *os.File) { _, _ = f.Write(content) }) },
		func() { edit(os.O_CREATE|os.O_APPEND, func(f *os.File) { _, _ = f.Write(content) }) },
		func() { edit(0, func(f *os.File) { _, _ = f.WriteAt(content, blockSize-3) }) },
		func() { edit(0, func(f *os.File) { _ = f.Truncate(int64(len(content))) }) },
		func() { edit(0, func(f *os.File) { _ = f.Chmod(0o600 | os.FileMode(len(content)&0o77)) }) },
		func() { _, _ = os.WriteFile(r.live("draft"), content, 0o600), os.Rename(r.live("draft"), path) },
		func() { _ = os.MkdirAll(path, 0o750) },
		func() { _ = os.MkdirAll(path, 0o755) },
		func() { _ = unix.Rename(path, other) },
		func() { _ = unix.Rename(path, other) },
		func() { _ = unix.Renameat2(unix.AT_FDCWD, path, unix.AT_FDCWD, other, unix.RENAME_EXCHANGE) },
		func() { _ = os.Link(path, other) },
		func() { _ = os.Symlink("/missing/"+filepath.Base(other), path) },
		func() { _ = unix.Lsetxattr(path, "user.kind", content[:min(len(content), 10)], 0) },
		func() { _ = os.RemoveAll(path) },
	}).Draw(t, "change")()
}

func TestEndOfTheJournalEqualsTheVolumeOnEveryBase(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 15, 400)
	rapid.Check(t, func(t *rapid.T) {
		r := newRig(t)
		r.budget = rapid.SampledFrom([]int{1, 1 << 30}).Draw(t, "budget")
		step := func() {
			r.change(t)
			if rapid.IntRange(0, 3).Draw(t, "round") == 0 {
				r.order(pglog.Continue)
			}
		}
		for range 3 {
			for range 40 {
				step()
			}
			r.takeBase(step)
		}
		for range 20 {
			step()
		}
		r.flush()
		r.requireEqual()
	})
}

func TestEventsAloneFindEveryChange(t *testing.T) {
	sample.Long(t)
	sample.Seeded(t, 10, 200)
	rapid.Check(t, func(t *rapid.T) {
		r := newRig(t)
		r.budget = 1 << 30
		r.takeBase(nothing)
		for range 6 {
			for range 15 {
				r.change(t)
				_ = filepath.WalkDir(r.live(""), func(path string, _ os.DirEntry, _ error) error {
					if s := new(unix.Stat_t); unix.Lstat(path, s) == nil && s.Mode&unix.S_IFMT == unix.S_IFREG &&
						s.Nlink > 1 {
						return os.Remove(path) // Only a scan finds a file's other names.
					}
					return nil
				})
			}
			for _, n := range r.known {
				if n.file != nil {
					n.file.dueAt = time.Time{}
				}
			}
			r.round()
			r.requireEqual()
		}
	})
}

func TestRenamesAndAttributesStoreNoContent(t *testing.T) {
	r := newRig(t)
	r.write("old/photo", noise(1<<20))
	r.write("film", noise(1<<20))
	r.takeBase(nothing)
	require.NoError(t, os.Rename(r.live("old"), r.live("new")))
	require.NoError(t, os.Rename(r.live("film"), r.live("new/film")))
	require.NoError(t, os.Chmod(r.live("new/photo"), 0o600))
	require.Less(t, r.round(), 2000)
	r.write("new/later", []byte("the folder is still watched"))
	r.round()
	r.requireEqual()
	require.Zero(t, r.round(), "an idle volume stores nothing")
}

func TestFileTakesThePlaceOfItsOwnFolder(t *testing.T) {
	r := newRig(t)
	r.write("a/file", []byte("text"))
	r.takeBase(nothing)
	require.NoError(t, os.Rename(r.live("a/file"), r.live("draft")))
	require.NoError(t, os.Remove(r.live("a")))
	require.NoError(t, os.Rename(r.live("draft"), r.live("a")))
	r.round()
	r.requireEqual()
}

func TestLostEventsAndWritesThroughMmapAreFoundByScans(t *testing.T) {
	r := newRig(t)
	r.write("mapped", noise(4096))
	r.write("other", nil)
	r.takeBase(nothing)
	var limit int
	text, err := os.ReadFile("/proc/sys/fs/inotify/max_queued_events")
	require.NoError(t, err)
	_, _ = fmt.Sscan(string(text), &limit)
	for n := range limit + 1 {
		require.NoError(t, os.Chmod(r.live([]string{"mapped", "other"}[n%2]), 0o644))
	}
	r.write("after/the/overflow", []byte("x"))
	r.round()
	r.requireEqual()

	f, err := os.OpenFile(r.live("mapped"), os.O_RDWR, 0)
	require.NoError(t, err)
	defer f.Close()
	memory, err := unix.Mmap(int(f.Fd()), 0, 4096, unix.PROT_WRITE, unix.MAP_SHARED)
	require.NoError(t, err)
	memory[0]++
	require.NoError(t, unix.Munmap(memory))
	require.Zero(t, r.round())
	r.sweepAt = time.Now()
	r.round()
	r.requireEqual()
}

func TestVolumeWithoutWatchesIsScanned(t *testing.T) {
	r := newRig(t)
	require.NoError(t, unix.Close(r.inotify))
	r.inotify = -1
	r.takeBase(nothing)
	r.write("folder/photo", []byte("x"))
	r.scanAt = time.Now().Add(time.Hour)
	before := r.last.Complete
	r.round()
	require.Equal(t, before, r.last.Complete, "nothing is claimed between two scans")
	require.Contains(t, r.last.Problem, "max_user_watches")
	r.scanAt = time.Now()
	r.round()
	r.requireEqual()
}

func TestMomentHasOneVersionOfAFileThatIsOverwritten(t *testing.T) {
	sample.Long(t)
	r := newRig(t)
	const size = 2 << 20
	r.write("state", make([]byte, size))
	r.write("log", nil)
	r.takeBase(nothing)
	state, err := os.OpenFile(r.live("state"), os.O_WRONLY, 0)
	require.NoError(t, err)
	defer state.Close()
	var log []byte
	var moments []int
	for version := byte(1); version <= 6; version++ {
		for offset := int64(0); offset < size; offset += size / 4 {
			began := time.Now()
			_, err := state.WriteAt(bytes.Repeat([]byte{version}, size/4), offset)
			require.NoError(t, err)
			log = append(log, noise(5000)...)
			appendTo(t, r.live("log"), log[len(log)-5000:])
			r.order(pglog.Flush)
			if time.Since(began) < quiet-tick { // A writer that pauses for longer has made a version.
				moments = append(moments, len(r.journal))
			} else {
				_, err = state.WriteAt(bytes.Repeat([]byte{version}, size), 0)
				require.NoError(t, err)
				r.flush()
				break
			}
		}
		r.flush()
	}
	for _, moment := range moments {
		dir := r.restore(r.bases[0], moment)
		content, _ := os.ReadFile(dir + "/state")
		require.Equal(t, size, bytes.Count(content, content[:1]))
		content, _ = os.ReadFile(dir + "/log")
		require.True(t, bytes.HasPrefix(log, content))
	}
	r.requireEqual()
	appendTo(t, r.live("log"), []byte("a file that only grows need not be quiet"))
	r.order(pglog.Flush)
	r.requireEqual()
}

func appendTo(t *testing.T, path string, content []byte) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	require.NoError(t, err)
	defer f.Close()
	_, err = f.Write(content)
	require.NoError(t, err)
}

func TestLargeUploadGoesInPiecesAndHoldsUpNoSmallFile(t *testing.T) {
	r := newRig(t)
	r.takeBase(nothing)
	r.write("film", noise(6<<20))
	for n := 0; n == 0 || r.last.HasMore; n++ {
		r.write(fmt.Sprint("photo-", n), []byte("small"))
		require.Less(t, r.round(), r.budget+2*chunkSize)
		dir := r.present()
		require.FileExists(t, fmt.Sprint(dir, "/photo-", n))
		_, err := os.Stat(dir + "/film")
		require.Equal(t, r.last.HasMore, os.IsNotExist(err))
	}
	r.requireEqual()
	appendTo(t, r.live("film"), []byte("credits"))
	require.Less(t, r.flush(), 1000, "only the new bytes are stored")
}

func TestFileThatIsRewrittenAllDayWaitsLongerAndIsNamed(t *testing.T) {
	r := newRig(t)
	r.takeBase(nothing)
	var rests []time.Duration
	for range 14 {
		r.write("cache", noise(2*blockSize))
		r.write("settings", noise(100))
		r.flush()
		rests = append(rests, r.tops[0].folder.children["cache"].file.rest)
	}
	require.Equal(t, longestRest, rests[len(rests)-1])
	require.Less(t, rests[freeRewrites], pglog.MaxLoss)
	r.write("cache", noise(2*blockSize))
	r.write("settings", noise(100))
	require.Less(t, r.round(), 1000)
	require.Equal(t, []pglog.Delay{{Path: volume + "/cache", Every: longestRest}}, r.last.Delays)
	require.True(t, r.last.Complete.After(r.last.Since), "the other files are safe")
}

func TestMomentStopsAtItsTimeAndNamesWhatCameLate(t *testing.T) {
	r := newRig(t)
	r.takeBase(nothing)
	r.write("monday", nil)
	r.round()
	between := time.Now()
	r.write("tuesday", nil)
	r.complete = between.Add(-time.Hour) // as if the bucket had been away
	r.round()
	dir, result := r.restoreUntil(r.bases[0], Replay{Until: uint64(len(r.journal)), Time: between})
	require.FileExists(t, dir+"/monday")
	require.NoFileExists(t, dir+"/tuesday")
	require.WithinDuration(t, between.Add(-time.Hour), result.LacksFrom, 0)
}

func TestLinksAreNeverFollowed(t *testing.T) {
	r := newRig(t)
	outside := t.TempDir()
	require.NoError(t, os.WriteFile(outside+"/key", []byte("the host's secret"), 0o600))
	r.write("folder/key", []byte("harmless"))
	r.takeBase(nothing)
	r.write("folder/key", []byte("changed"))
	r.findChanges(false) // The folder is replaced between the search and the reading.
	require.NoError(t, os.Rename(r.live("folder"), r.live("moved")))
	require.NoError(t, os.Symlink(outside, r.live("folder")))
	require.NoError(t, unix.Mkfifo(r.live("pipe"), 0o600))
	r.storeFiles()
	r.round()
	require.NotContains(t, string(r.journal), "secret")
	require.NoError(t, os.Remove(r.live("pipe")))
	r.requireEqual()

	var forged, round records
	forged.add(record{Op: opFile, Path: volume + "/folder/key", Whole: true, Attributes: &attributes{}}, nil)
	round.add(record{Op: opRound}, forged.Bytes())
	_, err := replay(filepath.Join(r.present(), "../.."), Replay{After: 1e6, Until: 1e6}, &round)
	require.Error(t, err)
	require.FileExists(t, outside+"/key")
}

func FuzzReplay(f *testing.F) {
	var inner records
	for _, r := range []record{
		{Op: opFolder, Path: volume}, {Op: opWrite, ID: 1},
		{Op: opFile, Path: volume + "/a", ID: 1, Size: 4, Whole: true, Attributes: &attributes{}},
		{Op: opRemove, Path: volume + "/a", ID: 1}, {Op: opLink, Path: volume + "/b", Attributes: &attributes{}},
		{Op: opKeep, Path: volume},
	} {
		var round records
		inner.add(r, []byte("text"))
		round.add(record{Op: opRound}, inner.Bytes())
		corpus.Add(f, string(r.Op), round.Bytes())
	}
	f.Fuzz(func(t *testing.T, journal []byte) {
		dir := t.TempDir()
		require.NoError(t, os.Mkdir(dir+"/root", 0o700))
		_, _ = replay(dir+"/root", Replay{After: 1 << 20, Until: 1 << 20}, bytes.NewReader(journal))
		entries, _ := os.ReadDir(dir)
		require.Len(t, entries, 1)
	})
}
