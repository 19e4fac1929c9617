//go:build chaos

// This file runs the disk fault tests with many repetitions. The ordinary tests run each fault only a few times.

package raftnode

import (
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/testkit/record"
)

// chaosSeed returns a random seed, or FORGEYARD_CHAOS_SEED if it is set to replay a run.
func chaosSeed(t *testing.T) uint64 {
	t.Helper()
	seed := uint64(time.Now().UnixNano())
	if s := os.Getenv("FORGEYARD_CHAOS_SEED"); s != "" {
		var err error
		seed, err = strconv.ParseUint(s, 10, 64)
		require.NoError(t, err)
	}
	t.Logf("seed %d: replay with FORGEYARD_CHAOS_SEED=%d", seed, seed)
	return seed
}

// recordSuite adds a suite to the report of chaos runs. The test t must last as long as the whole suite.
func recordSuite(t *testing.T) *record.Suite {
	t.Helper()
	return record.Begin(t, "disk")
}

func TestChaosPowerCutLosesNoAcknowledgedWrite(t *testing.T) {
	const records, points = 4, 50
	counts := recordSuite(t)
	seed := chaosSeed(t)
	operations, lost := 0, 0
	for n := range uint64(records) {
		events := recordDriver(t, seed+n, 150)
		wrong, k := cutPower(t, events, points, allLosses, rand.New(rand.NewPCG(seed, n)))
		require.Empty(t, wrong)
		operations, lost = operations+len(events), lost+k
	}
	require.Greater(t, lost, records*points)
	t.Logf("%d crash points, each with %d kinds of loss: %d operations recorded, %d lost, nothing that was acknowledged", records*points, len(allLosses), operations, lost)
	counts.Add("power cut", records*points)
}

func TestChaosDamagedFilesAreDetectedOrTolerated(t *testing.T) {
	const flips, cuts, rejoins = 100, 50, 1
	counts := recordSuite(t)
	seed := chaosSeed(t)
	for class := range fileClasses {
		t.Run(class, func(t *testing.T) {
			runDamage(t, seed, flips, cuts, rejoins, class)
			counts.Add(class+": bit flipped", flips)
			counts.Add(class+": end cut off", cuts)
		})
	}
}

func TestChaosDiskFailsWithoutLosingAcknowledgedWrites(t *testing.T) {
	const positions = 3
	counts := recordSuite(t)
	rng := rand.New(rand.NewPCG(chaosSeed(t), 1))
	for name, c := range diskCases {
		t.Run(name, func(t *testing.T) {
			for range positions {
				c.run(t, rng.IntN(c.spread+1))
			}
			counts.Add(name, positions)
		})
	}
}

// One node's disk is slow, or hangs for a random time. If leadership moves, it must do so within the
// watchdog's time limit. There must be no other election, and the replicas must stay identical.
func TestChaosSlowDisksCauseNoNeedlessElection(t *testing.T) {
	const times = 20
	counts := recordSuite(t)
	rng := rand.New(rand.NewPCG(chaosSeed(t), 2))
	for name, c := range map[string]struct {
		least, most time.Duration
		run         func(*testing.T, time.Duration)
	}{
		"slow disk of a follower":  {200 * time.Millisecond, 1500 * time.Millisecond, slowFollower},
		"slow disk of the leader":  {200 * time.Millisecond, 800 * time.Millisecond, slowLeader},
		"disk of the leader hangs": {time.Second, 8 * time.Second, hungLeader},
	} {
		t.Run(name, func(t *testing.T) {
			for range times {
				d := c.least + time.Duration(rng.Int64N(int64(c.most-c.least)))
				t.Run(d.Round(time.Millisecond).String(), func(t *testing.T) { c.run(t, d) })
			}
			counts.Add(name, times)
		})
	}
}

// The node's file system fills up and later has space again. The node must continue without a restart, and keep
// everything that was acknowledged before, during and after.
func TestChaosFullDiskLosesNoAcknowledgedWrite(t *testing.T) {
	counts := recordSuite(t)
	dir := t.TempDir()
	raftDir := driverConfig(dir).Dir
	mounted := mountSmall(t, raftDir, "1m")
	n := startNode(t, dir)
	n.awaitAcks(t, 50)
	ballast := filepath.Join(raftDir, "ballast")
	if !mounted {
		t.Log("no file system of its own: mounting is not allowed here; TestChaosDiskFailsWithoutLosingAcknowledgedWrites has the fault")
	} else {
		f, err := os.Create(ballast)
		require.NoError(t, err)
		for err == nil {
			_, err = f.Write(make([]byte, 4096))
		}
		require.ErrorIs(t, err, syscall.ENOSPC)
		require.NoError(t, f.Close())
		full := func() bool {
			for _, e := range n.Events() {
				if e.Errno == unix.ENOSPC && strings.HasSuffix(e.Path, storage.LogFile) {
					return true
				}
			}
			return false
		}
		n.until(t, full)
		require.NoError(t, os.Remove(ballast))
	}
	k, _ := acksOf(n.Events())
	n.awaitAcks(t, k+100)
	require.NoError(t, n.stdin.Close())
	require.NoError(t, n.Wait(), "%s", n.log)
	refused := 0
	for _, e := range n.Events() {
		if e.Errno == unix.ENOSPC {
			refused++
		}
	}
	t.Logf("%d operations found no space; %d proposals acknowledged", refused, acksIn(n.Events()))
	_, last := acksOf(n.Events())
	requireEntryIn(t, dir, last)
	if mounted {
		counts.Add("file system full", 1)
	}
}

// mountSmall mounts a small file system on dir, and reports whether it was permitted to.
func mountSmall(t *testing.T, dir, size string) bool {
	t.Helper()
	require.NoError(t, os.Mkdir(dir, 0o700))
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		require.ErrorIs(t, err, syscall.EPERM)
		return false
	}
	t.Cleanup(func() { require.NoError(t, unix.Unmount(dir, unix.MNT_DETACH)) })
	return true
}
