// This file checks that a store that may be damaged is refused with a specific code, and that its files are left
// unchanged.

package raftnode

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
)

// files returns a fingerprint of every file under a directory.
func files(t testing.TB, dir string) map[string]string {
	t.Helper()
	out := map[string]string{}
	require.NoError(t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil || d.IsDir() {
			return err
		}
		b, err := os.ReadFile(path)
		sum := sha256.Sum256(b)
		out[path] = hex.EncodeToString(sum[:])
		return err
	}))
	return out
}

// stoppedNode returns a stopped node that has bootstrapped, committed entries and taken a snapshot.
func stoppedNode(t *testing.T) *member {
	t.Helper()
	f := newFleet(t)
	m := f.add()
	m.start(bootstrap, alone)
	f.leader()
	for range 20 {
		f.propose(m.node, fsm.StartExclusiveOperation{Scope: fsm.GlobalGcCoordination, Owner: m.id, Incarnation: m.cfg.Self.Incarnation})
		f.propose(m.node, fsm.CompleteExclusiveOperation{
			Scope: fsm.GlobalGcCoordination, Owner: m.id, Incarnation: m.cfg.Self.Incarnation, Epoch: m.node.View().Epoch,
		})
	}
	m.close()
	return m
}

func TestOpenRejectsADamagedOrForeignStoreAndLeavesItUnchanged(t *testing.T) {
	db := func(m *member) string { return filepath.Join(m.dir, "raft", storage.LogFile) }
	edit := func(t *testing.T, path string, at int64, with []byte) {
		t.Helper()
		file, err := os.OpenFile(path, os.O_RDWR, 0)
		require.NoError(t, err)
		_, err = file.WriteAt(with, at)
		require.NoError(t, err)
		require.NoError(t, file.Close())
	}
	original, foreign := stoppedNode(t), stoppedNode(t)
	for name, c := range map[string]struct {
		damage func(t *testing.T, m *member)
		want   *cluster.Error
	}{
		"store removed": {func(t *testing.T, m *member) { require.NoError(t, os.Remove(db(m))) }, cluster.ErrStoreEmptied},
		"store emptied": {func(t *testing.T, m *member) { require.NoError(t, os.Truncate(db(m), 0)) }, cluster.ErrStoreEmptied},
		"directory emptied": {func(t *testing.T, m *member) {
			require.NoError(t, os.RemoveAll(filepath.Join(m.dir, "raft")))
		}, cluster.ErrStoreEmptied},
		"a fresh store in its place": {func(t *testing.T, m *member) {
			require.NoError(t, os.RemoveAll(filepath.Join(m.dir, "raft")))
			require.NoError(t, os.MkdirAll(filepath.Join(m.dir, "raft"), 0o700))
			fresh, err := storage.OpenBolt(db(m), false)
			require.NoError(t, err)
			require.NoError(t, fresh.Close())
		}, cluster.ErrStoreEmptied},
		"truncated": {func(t *testing.T, m *member) {
			info, err := os.Stat(db(m))
			require.NoError(t, err)
			require.NoError(t, os.Truncate(db(m), info.Size()/2))
		}, cluster.ErrStoreCorrupt},
		"truncated to its meta pages": {func(t *testing.T, m *member) { require.NoError(t, os.Truncate(db(m), 8192)) }, cluster.ErrStoreCorrupt},
		"garbage": {func(t *testing.T, m *member) {
			require.NoError(t, os.WriteFile(db(m), make([]byte, 65536), 0o600))
		}, cluster.ErrStoreCorrupt},
		"first meta page gone":  {func(t *testing.T, m *member) { edit(t, db(m), 0, make([]byte, 4096)) }, cluster.ErrStoreCorrupt},
		"second meta page gone": {func(t *testing.T, m *member) { edit(t, db(m), 4096, make([]byte, 4096)) }, cluster.ErrStoreCorrupt},
		"pages overwritten": {func(t *testing.T, m *member) {
			info, err := os.Stat(db(m))
			require.NoError(t, err)
			noise := make([]byte, info.Size()-8192)
			for i := range noise {
				noise[i] = 0xA5
			}
			edit(t, db(m), 8192, noise)
		}, cluster.ErrStoreCorrupt},
		"older than the high-water mark": {func(t *testing.T, m *member) {
			require.NoError(t, storage.WriteSealed(filepath.Join(m.dir, "identity", storage.MarkFile), storage.Mark{Term: 2, Applied: 100_000}))
		}, storage.ErrStoreBackwards},
		"older term than the high-water mark": {func(t *testing.T, m *member) {
			require.NoError(t, storage.WriteSealed(filepath.Join(m.dir, "identity", storage.MarkFile), storage.Mark{Term: 99}))
		}, storage.ErrStoreBackwards},
		"marker lost": {func(t *testing.T, m *member) {
			require.NoError(t, os.Remove(filepath.Join(m.dir, "identity", storage.MarkerFile)))
		}, storage.ErrStoreUnmarked},
		"another node's log store": {func(t *testing.T, m *member) {
			require.NoError(t, os.RemoveAll(filepath.Join(m.dir, "raft")))
			require.NoError(t, os.CopyFS(filepath.Join(m.dir, "raft"), os.DirFS(filepath.Join(foreign.dir, "raft"))))
		}, cluster.ErrStoreForeign},
		"another node's log store file": {func(t *testing.T, m *member) {
			b, err := os.ReadFile(db(foreign))
			require.NoError(t, err)
			require.NoError(t, os.WriteFile(db(m), b, 0o600))
		}, cluster.ErrStoreForeign},
		"another node's log store behind a link": {func(t *testing.T, m *member) {
			require.NoError(t, os.Remove(db(m)))
			require.NoError(t, os.Symlink(db(foreign), db(m)))
		}, cluster.ErrStoreForeign},
		"another node's directory": {func(t *testing.T, m *member) { m.id = cluster.NewNodeID() }, cluster.ErrStoreForeign},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newFleet(t).add()
			m.id, m.f.cluster, m.dir = original.id, original.f.cluster, filepath.Join(m.f.dir, "copy")
			require.NoError(t, os.CopyFS(m.dir, os.DirFS(original.dir)))
			c.damage(t, m)
			before := files(t, m.dir)
			_, err := Open(m.config())
			require.ErrorIs(t, err, c.want)
			require.Equal(t, cluster.StorageFailure, cluster.KindOf(err))
			require.Equal(t, before, files(t, m.dir))
		})
	}
}

func TestOpenFailsAndChangesNothingIfAllSnapshotsAreDamaged(t *testing.T) {
	m := stoppedNode(t)
	n := m.start(alone)
	m.f.leader()
	require.NoError(t, n.lib.raft.Snapshot().Error())
	m.close()
	states, err := filepath.Glob(filepath.Join(m.dir, "raft", "snapshots", "*", "state.bin"))
	require.NoError(t, err)
	require.NotEmpty(t, states)
	for _, s := range states {
		require.NoError(t, os.WriteFile(s, []byte("not a snapshot"), 0o600))
	}
	before := files(t, m.dir)
	_, err = Open(m.config())
	require.ErrorIs(t, err, cluster.ErrStoreCorrupt)
	require.Equal(t, before, files(t, m.dir))
}

func TestDirectoryInUseIsRefused(t *testing.T) {
	t.Parallel()
	m := stoppedNode(t)
	m.start(alone)
	start := time.Now()
	before := files(t, filepath.Join(m.dir, "identity"))
	second := *m
	_, err := Open(second.config())
	require.ErrorIs(t, err, cluster.ErrStoreInUse)
	require.ErrorContains(t, err, filepath.Join(m.dir, "raft"))
	require.Less(t, time.Since(start), 5*time.Second)
	require.Equal(t, before[storage.MarkerFile], files(t, filepath.Join(m.dir, "identity"))[storage.MarkerFile])
}

// A lock must also be detected when another process holds it.
func TestStoreLockedByAnotherProcessIsRefused(t *testing.T) {
	t.Parallel()
	m := stoppedNode(t)
	flock, err := exec.LookPath("flock")
	require.NoError(t, err)
	holder := exec.CommandContext(t.Context(), flock, "-x", filepath.Join(m.dir, "raft", storage.LogFile), "sh", "-c", "echo held; read x")
	in, err := holder.StdinPipe()
	require.NoError(t, err)
	out, err := holder.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, holder.Start())
	defer func() {
		require.NoError(t, in.Close())
		_ = holder.Wait() // The error is ignored, because the shell's read command fails at the end of its input.
	}()
	_, err = out.Read(make([]byte, 4))
	require.NoError(t, err)
	_, err = Open(m.config())
	require.ErrorIs(t, err, cluster.ErrStoreInUse)
}

func TestBootstrapIsRefusedIfTheNodeAlreadyHasState(t *testing.T) {
	m := stoppedNode(t)
	before := files(t, m.dir)
	cfg := m.config()
	cfg.Bootstrap = true
	_, err := Open(cfg)
	require.ErrorIs(t, err, storage.ErrBootstrapTwice)
	require.Equal(t, before, files(t, m.dir))
	// Without Bootstrap, the node starts with its existing state.
	m.start(alone)
	m.f.leader()
	require.Equal(t, m.f.cluster, m.node.View().ClusterID)
}

// The node crashes after raft.BootstrapCluster but before the InitCluster command. The next start must
// finish the bootstrap, even if the operator does not request it again.
func TestInterruptedBootstrapIsFinishedAtTheNextStart(t *testing.T) {
	f := newFleet(t)
	m := f.add()
	cfg := m.config()
	require.NoError(t, cfg.setDefaults())
	st, err := openStore(cfg)
	require.NoError(t, err)
	lib := librarySettings(&cfg, nil)
	require.NoError(t, raft.BootstrapCluster(lib, st.Log, st.Stable, st.Snapshots, cfg.Transport,
		raft.Configuration{Servers: []raft.Server{{ID: lib.LocalID, Address: serverAddress(m.id)}}}))
	require.NoError(t, st.Close())
	m.start(alone)
	f.eventually(func() bool { return m.node.View().ClusterID == f.cluster })
}

func TestOpenRejectsInconsistentRaftTimeouts(t *testing.T) {
	ms := time.Millisecond
	for name, timers := range map[string]Timers{
		"lease far below heartbeat": {30 * time.Second, 30 * time.Second, time.Second, 20 * ms},
		"lease a tenth":             {500 * ms, 500 * ms, 50 * ms, 20 * ms},
		"lease above heartbeat":     {200 * ms, 500 * ms, 300 * ms, 20 * ms},
		"election below heartbeat":  {500 * ms, 300 * ms, 250 * ms, 20 * ms},
		"zero heartbeat":            {0, 500 * ms, 250 * ms, 20 * ms},
		"negative lease":            {500 * ms, 500 * ms, -250 * ms, 20 * ms},
		"zero commit":               {500 * ms, 500 * ms, 250 * ms, 0},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFleet(t).add()
			cfg := m.config()
			cfg.Timers = timers
			_, err := Open(cfg)
			require.ErrorIs(t, err, ErrTimers)
			require.NoDirExists(t, m.dir)
		})
	}
	require.NoError(t, DefaultTimers().validate())
	require.NoError(t, fast.validate())
}

// A file that cannot be read must not be reported as damaged, or the operator would discard it.
func TestReadErrorIsNotReportedAsDamage(t *testing.T) {
	for _, errno := range []syscall.Errno{syscall.EIO, syscall.EACCES, syscall.EMFILE, syscall.ENOSPC, syscall.EROFS} {
		err := fmt.Errorf("entry 7: %w", &fs.PathError{Op: "read", Path: storage.LogFile, Err: errno})
		require.ErrorIs(t, storage.Classify(cluster.ErrStoreCorrupt, err, "x"), cluster.ErrStoreFailed, errno)
		require.ErrorIs(t, storage.Guarded(storage.LogFile, func() error { return err }), cluster.ErrStoreFailed, errno)
	}
	for damage, want := range map[any]error{
		pageFault{}:            cluster.ErrStoreFailed,
		"page 7 already freed": cluster.ErrStoreCorrupt,
	} {
		require.ErrorIs(t, storage.Guarded(storage.LogFile, func() error { panic(damage) }), want)
	}
	require.ErrorIs(t, storage.Classify(cluster.ErrStoreCorrupt, syscall.ENOENT, "x"), cluster.ErrStoreCorrupt)
	require.ErrorIs(t, storage.Classify(cluster.ErrStoreCorrupt, io.ErrUnexpectedEOF, "x"), cluster.ErrStoreCorrupt)
	require.ErrorIs(t, storage.Classify(cluster.ErrStoreCorrupt, cluster.ErrStoreForeign, "x"), cluster.ErrStoreForeign)
}

// blindLog is a log store whose last index cannot be read.
type blindLog struct{ raft.LogStore }

func (blindLog) LastIndex() (uint64, error) {
	return 0, &fs.PathError{Op: "read", Path: storage.LogFile, Err: syscall.EIO}
}

func TestReadErrorDuringStartupIsNotReportedAsDamage(t *testing.T) {
	m := stoppedNode(t)
	cfg := m.config()
	cfg.WrapLog = func(l Log) Log { return blindLog{l} }
	_, err := Open(cfg)
	require.ErrorIs(t, err, cluster.ErrStoreFailed)
	require.NotErrorIs(t, err, cluster.ErrStoreCorrupt)
	m.start(alone)
	m.f.leader()
}

// pageFault imitates the runtime's panic value for an unreadable page of a mapped file.
type pageFault struct{}

func (pageFault) Error() string { return "unexpected fault address" }
func (pageFault) RuntimeError() {}
func (pageFault) Addr() uintptr { return 4096 }

// A Raft snapshot that cannot be read is not necessarily damaged. So the node must neither report
// damage nor fall back to an older snapshot, regardless of the state of the other snapshots.
func TestUnreadableSnapshotIsRefused(t *testing.T) {
	original := stoppedNode(t)
	original.start(alone)
	original.f.leader()
	for range 2 {
		fill(t, original, 1, 4)
		require.NoError(t, original.node.lib.raft.Snapshot().Error())
	}
	taken := snapshots(t, original)
	require.Len(t, taken, 2)
	original.close()
	const newest, older = 0, 1
	without := func(file string) func(*testing.T, Config) {
		return func(t *testing.T, cfg Config) {
			require.NoError(t, os.Remove(filepath.Join(cfg.Dir, storage.SnapshotsDir, taken[newest].ID, file)))
		}
	}
	for name, c := range map[string]struct {
		damage  func(*testing.T, Config) // damage corrupts the stored data permanently. It runs before the test makes a snapshot file unreadable.
		refuse  int                      // selects the Raft snapshot in which a file is made unreadable
		file    string
		refused bool
		// from is the Raft snapshot that the node must load. If the node refuses to start, this is checked after the file was made readable again.
		from int
	}{
		"newest, its state":                      {nil, newest, storage.StateFile, true, newest},
		"newest, its seal":                       {nil, newest, storage.SealFile, true, newest},
		"newest, its description":                {nil, newest, storage.MetaFile, true, newest},
		"older, its state":                       {nil, older, storage.StateFile, false, newest},
		"older, its seal":                        {nil, older, storage.SealFile, false, newest},
		"older, its description":                 {nil, older, storage.MetaFile, false, newest},
		"older behind one without a seal":        {without(storage.SealFile), older, storage.StateFile, true, older},
		"older behind one without a description": {without(storage.MetaFile), older, storage.MetaFile, true, older},
		"newest but for one that holds no state": {sealNoise, newest, storage.StateFile, true, newest},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFleet(t).add()
			m.id, m.f.cluster, m.dir = original.id, original.f.cluster, filepath.Join(m.f.dir, "copy")
			require.NoError(t, os.CopyFS(m.dir, os.DirFS(original.dir)))
			cfg := m.config()
			require.NoError(t, cfg.setDefaults())
			if c.damage != nil {
				c.damage(t, cfg)
			}
			starts := func() {
				st, err := openStore(cfg)
				require.NoError(t, err)
				require.Equal(t, taken[c.from].ID, st.Found.Snapshot.ID)
				require.NoError(t, st.Close())
			}
			path, aside := filepath.Join(cfg.Dir, storage.SnapshotsDir, taken[c.refuse].ID, c.file), filepath.Join(t.TempDir(), c.file)
			require.NoError(t, os.Rename(path, aside))
			require.NoError(t, os.Mkdir(path, 0o700)) // Put a directory in the file's place, so that reading it fails.
			if c.refused {
				before := files(t, m.dir)
				_, err := openStore(cfg)
				require.ErrorIs(t, err, cluster.ErrStoreFailed)
				require.NotErrorIs(t, err, cluster.ErrStoreCorrupt)
				require.ErrorIs(t, err, syscall.EISDIR)
				require.Equal(t, before, files(t, m.dir))
			} else {
				starts()
			}
			require.NoError(t, os.Remove(path))
			require.NoError(t, os.Rename(aside, path))
			starts()
		})
	}
}

// sealNoise adds a newest snapshot that has valid checksums, but does not contain a valid state.
func sealNoise(t *testing.T, cfg Config) {
	t.Helper()
	s, err := storage.OpenSnapshots(cfg.Dir, cfg.Logger)
	require.NoError(t, err)
	list, err := s.List()
	require.NoError(t, err)
	last := list[0]
	sink, err := s.Create(1, last.Index+1, last.Term, last.Configuration, last.ConfigurationIndex, cfg.Transport)
	require.NoError(t, err)
	_, err = sink.Write([]byte("no state"))
	require.NoError(t, err)
	require.NoError(t, sink.Close())
}
