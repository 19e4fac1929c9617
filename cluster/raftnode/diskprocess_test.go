// This file runs a node in a separate process, and makes its disk fail, fill up or hang at the level of system calls.

package raftnode

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/disk"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// processTimeout limits every wait for the child process. A busy machine can take seconds to start one.
const processTimeout = 3 * time.Minute

// envNode makes the child process run a node instead of the store driver.
const envNode = "FORGEYARD_DISK_NODE"

// runNode runs a Raft node in the test's child process. Until standard input is closed, it proposes one change
// after another and occasionally takes a snapshot. It records each acknowledged change in the test's journal.
func runNode(ctx context.Context) (err error) {
	if err := disk.Confine(); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(ctx)
	go func() { // This goroutine ends with the process.
		_, _ = io.Copy(io.Discard, os.Stdin)
		stop()
	}()
	dir := os.Getenv(envDriverDir)
	journal, err := os.OpenFile(filepath.Join(dir, journalFile), os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	cfg := driverConfig(dir)
	subject := pki.Node(cfg.Self.Cluster, cfg.Self.Node)
	cfg.Transport = newMemRaft(cfg.Self.Node)
	cfg.Control = &line{board: &switchboard{}, self: cfg.Self.Node, handlers: map[string]handler{}, peer: transport.Peer{
		Subject: subject, Hello: transport.Hello{Cluster: subject.Cluster, ID: subject.ID, Incarnation: cfg.Self.Incarnation},
	}}
	cfg.Member = fsm.Member{
		Node: cfg.Self.Node, Incarnation: cfg.Self.Incarnation, Name: "node", Role: fsm.Learner, State: fsm.Joining,
		Endpoint: "127.0.0.1:7443", Protocol: fsm.VersionRange{Min: 1, Max: 1}, Build: "test",
	}
	cfg.Bootstrap, cfg.ClusterName = true, "test"
	cfg.Exit = func(code int, reason string) {
		fmt.Fprintln(os.Stderr, reason)
		os.Exit(code)
	}
	alone(&cfg)
	n, err := Open(cfg)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, n.Close()) }()
	for i := 0; ctx.Err() == nil; i++ {
		if i%20 == 19 {
			_ = n.lib.raft.Snapshot().Error() // The error is ignored, because a snapshot that the disk refuses has already been logged.
		}
		withDefaultTimeout, cancel := context.WithTimeout(ctx, time.Second)
		commit, err := n.Propose(withDefaultTimeout, fsm.Proposal{Request: cluster.NewRequestID(), Command: fsm.SetMaintenance{
			ExpectedEpoch: n.View().MaintenanceEpoch, State: fsm.Maintenance(1 + i%2),
		}})
		cancel()
		if err != nil {
			continue
		}
		b, err := json.Marshal(step{Kind: stepConfirm, Last: commit.Index, Term: commit.Term, Done: true})
		if err != nil {
			return err
		}
		if _, err := journal.Write(append(b, '\n')); err != nil {
			return err
		}
	}
	return nil
}

// nodeProcess is a node in a child process whose disk access is intercepted.
type nodeProcess struct {
	*disk.Process
	dir   string
	stdin io.Closer
	log   *bytes.Buffer
}

func startNode(t *testing.T, dir string, faults ...disk.Fault) *nodeProcess {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), envDriverDir+"="+dir, envNode+"=1")
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	n := &nodeProcess{dir: dir, stdin: in, log: &bytes.Buffer{}}
	cmd.Stdout, cmd.Stderr = n.log, n.log
	n.Process, err = disk.Start(cmd, dir, faults...)
	require.NoError(t, err)
	return n
}

// acksOf returns the number of acknowledged proposals, and the last of them.
func acksOf(events []disk.Event) (count int, last step) {
	for _, e := range events {
		if e.Path == journalFile && e.Op == disk.Write && e.Errno == 0 {
			count++
			_ = json.Unmarshal(e.Data, &last) // The error is ignored, because the child process wrote this JSON and it is valid.
		}
	}
	return count, last
}

// until waits until the condition holds, and fails if the process exits first.
func (n *nodeProcess) until(t *testing.T, fact func() bool) {
	t.Helper()
	for end := time.Now().Add(processTimeout); !fact(); <-time.After(5 * time.Millisecond) {
		if late := time.Now().After(end); late || n.Ended() && !fact() {
			_ = n.Kill() // The error is ignored, because the process may have exited already.
			require.FailNow(t, "it never came to that", "ended by itself: %v, %v, hits %v, %d acknowledged\n%s", !late, n.Wait(), n.Hits(), acksIn(n.Events()), n.log)
		}
	}
}

// awaitAcks waits until count proposals have been acknowledged.
func (n *nodeProcess) awaitAcks(t *testing.T, count int) {
	t.Helper()
	n.until(t, func() bool { return acksIn(n.Events()) >= count })
}

// requireSurvivesPowerCuts checks that the last acknowledged entry survives each kind of power cut.
func requireSurvivesPowerCuts(t *testing.T, events []disk.Event, seed uint64) {
	t.Helper()
	_, last := acksOf(events)
	for _, loss := range allLosses {
		to := t.TempDir()
		_, err := disk.PowerCut(to, events, loss, rand.New(rand.NewPCG(seed, uint64(loss))))
		require.NoError(t, err)
		requireEntryIn(t, to, last)
	}
}

func requireEntryIn(t *testing.T, dir string, last step) {
	t.Helper()
	cfg := driverConfig(dir)
	require.NoError(t, cfg.setDefaults())
	st, err := openStore(cfg)
	require.NoError(t, err)
	require.GreaterOrEqual(t, st.Found.Last, last.Last)
	require.GreaterOrEqual(t, st.Found.Term, last.Term)
	require.NoError(t, st.Close())
}

// diskCase is a disk fault and its expected outcome.
type diskCase struct {
	fault  disk.Fault
	ends   int // the expected exit status, or 0 if the node must keep running
	spread int // The first fault.Skip operations succeed. The fault then hits one of the next "spread" operations.
}

// creationOps is an upper bound on the disk operations of any one kind, such as writes or syncs, that are needed to create a Raft store.
const creationOps = 30

// diskCases lists the disk faults to inject. Some hit the high-water mark file, which records the node's term and applied index, and the
// node must survive those. They skip the first eight syncs, because those may record a new term, and failing to record a term is fatal.
var diskCases = map[string]diskCase{
	"log: a sync fails once":          {disk.Fault{Op: disk.Sync, Path: storage.LogFile, Skip: creationOps, Times: 1, Errno: unix.EIO}, ExitStorage, 200},
	"log: a sync finds no space":      {disk.Fault{Op: disk.Sync, Path: storage.LogFile, Skip: creationOps, Times: 1, Errno: unix.ENOSPC}, ExitStorage, 200},
	"log: a write fails once":         {disk.Fault{Op: disk.Write, Path: storage.LogFile, Skip: creationOps, Times: 1, Errno: unix.EIO}, ExitStorage, 200},
	"store: it cannot be made":        {disk.Fault{Op: disk.Write, Path: storage.LogFile, Times: 1, Errno: unix.EIO}, 1, 0},
	"log: no space for a while":       {disk.Fault{Op: disk.Write, Path: storage.LogFile, Skip: creationOps, Times: 5, Errno: unix.ENOSPC}, 0, 200},
	"tail mark: a write fails":        {disk.Fault{Op: disk.Write, Path: storage.TailFile, Skip: creationOps, Times: 1, Errno: unix.EIO}, ExitStorage, 200},
	"snapshot: a sync fails":          {disk.Fault{Op: disk.Sync, Path: "state.bin", Times: 2, Errno: unix.EIO}, 0, 3},
	"snapshot: a write fails":         {disk.Fault{Op: disk.Write, Path: "state.bin", Times: 2, Errno: unix.EIO}, 0, 3},
	"snapshot: no space":              {disk.Fault{Op: disk.Create, Path: "meta.json", Times: 2, Errno: unix.ENOSPC}, 0, 3},
	"snapshot: the seal fails":        {disk.Fault{Op: disk.Sync, Path: storage.SealFile, Times: 2, Errno: unix.EIO}, 0, 3},
	"snapshot: the rename fails":      {disk.Fault{Op: disk.Rename, Path: storage.UnfinishedSnapshot, Times: 2, Errno: unix.EIO}, 0, 3},
	"snapshot: its directory fails":   {disk.Fault{Op: disk.Sync, Path: storage.SnapshotsDir, Times: 2, Errno: unix.EIO}, 0, 3},
	"high-water mark: a sync fails":   {disk.Fault{Op: disk.Sync, Path: storage.MarkFile, Skip: 8, Times: 1, Errno: unix.EIO}, 0, 0},
	"high-water mark: of the term":    {disk.Fault{Op: disk.Sync, Path: storage.MarkFile, Skip: 1, Times: 1, Errno: unix.EIO}, ExitStorage, 0},
	"high-water mark: it has no room": {disk.Fault{Op: disk.Write, Path: storage.MarkFile, Skip: 8, Times: 2, Errno: unix.ENOSPC}, 0, 0},
}

// run starts a node with the case's disk fault, and checks the outcome. The fault is postponed by `later` additional disk operations.
func (c diskCase) run(t *testing.T, later int) {
	t.Helper()
	c.fault.Skip += later
	n := startNode(t, t.TempDir(), c.fault)
	if c.ends != 0 {
		var ended *exec.ExitError
		require.ErrorAs(t, n.Wait(), &ended, "%s", n.log)
		require.Equal(t, c.ends, ended.ExitCode(), "%s", n.log)
		require.Contains(t, n.log.String(), cluster.ErrStoreFailed.Code)
		require.NotContains(t, n.log.String(), cluster.ErrStoreCorrupt.Code, "what the disk refuses is not damaged")
	} else {
		n.until(t, func() bool { return n.Hits()[0] >= c.fault.Times })
		k, _ := acksOf(n.Events())
		n.awaitAcks(t, k+30)
		require.NoError(t, n.stdin.Close())
		require.NoError(t, n.Wait(), "%s", n.log)
	}
	require.NotZero(t, n.Hits()[0], "no fault happened")
	events := n.Events()
	at := slices.IndexFunc(events, func(e disk.Event) bool {
		return e.Op == c.fault.Op && e.Errno == c.fault.Errno && strings.Contains(e.Path, c.fault.Path)
	})
	if c.ends != 0 {
		require.Equal(t, acksIn(events[:at]), acksIn(events), "acknowledged after the disk had failed")
	}
	requireSurvivesPowerCuts(t, events, uint64(later))
}

func acksIn(events []disk.Event) int { k, _ := acksOf(events); return k }

func TestNodeProcessExitsOrRecoversAfterInjectedDiskErrors(t *testing.T) {
	for _, name := range []string{"store: it cannot be made", "log: a sync fails once", "log: no space for a while", "snapshot: its directory fails"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := diskCases[name]
			c.run(t, c.spread/6)
		})
	}
}
