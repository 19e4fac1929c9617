// This file simulates a power cut at arbitrary moments. Everything that the store had acknowledged must survive, and
// the node must start again.

package raftnode

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/testkit/disk"
)

// startDriver starts the child process that writes to the store, and intercepts its disk access.
func startDriver(t *testing.T, dir string, seed uint64, steps int, faults ...disk.Fault) (*disk.Process, *bytes.Buffer) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0])
	cmd.Env = append(os.Environ(), envDriverDir+"="+dir, envDriverSeed+"="+strconv.FormatUint(seed, 10), envDriverSteps+"="+strconv.Itoa(steps))
	var out bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &out
	p, err := disk.Start(cmd, dir, faults...)
	require.NoError(t, err)
	return p, &out
}

// promise is the Raft state that must survive a simulated power failure, because the store had already reported it as durable.
type promise struct {
	term, voteTerm uint64
	candidate      string
	first, last    uint64
	terms          map[uint64]uint64
	snapshot       uint64
	open           step // the step that was started but not acknowledged, which may or may not have taken effect
}

// promises returns what the Raft storage had acknowledged as durable before the power cut. It
// reconstructs this from the recorded writes to the test driver's journal file.
func promises(events []disk.Event) (promise, error) {
	p := promise{first: 1, terms: map[uint64]uint64{}}
	for _, e := range events {
		if e.Op != disk.Write || e.Path != journalFile || e.Errno != 0 {
			continue
		}
		var s step
		if err := json.Unmarshal(e.Data, &s); err != nil {
			return p, err
		}
		if !s.Done {
			p.open = s
			continue
		}
		p.open = step{}
		switch s.Kind {
		case stepVote:
			p.term = s.Term
			if s.Candidate != "" {
				p.voteTerm, p.candidate = s.Term, s.Candidate
			}
		case stepAppend, stepReplace:
			for i := s.First; i <= s.Last; i++ {
				p.terms[i] = s.Term
			}
			p.last = s.Last
		case stepSnap:
			p.snapshot = s.Last
		case stepCompact:
			p.first = s.Last + 1
		}
	}
	return p, nil
}

// kept returns an error if the Raft store in dir has lost a write that was acknowledged.
func (p promise) kept(dir string) error {
	cfg := driverConfig(dir)
	if err := cfg.setDefaults(); err != nil {
		return err
	}
	st, err := openStore(cfg)
	if err != nil {
		return fmt.Errorf("the node does not start: %w", err)
	}
	defer st.Close()
	if st.Found.Term < p.term || st.Found.Term > max(p.term, p.open.Term) {
		return fmt.Errorf("term %d, not %d", st.Found.Term, p.term)
	}
	if err := p.keptVote(st); err != nil {
		return err
	}
	if p.snapshot > 0 && (st.Found.Snapshot == nil || st.Found.Snapshot.Index < p.snapshot) {
		return fmt.Errorf("no snapshot of entry %d", p.snapshot)
	}
	first, last := p.first, p.last
	switch p.open.Kind {
	case stepCompact:
		first = p.open.Last + 1
	case stepReplace:
		last = p.open.First - 1
	}
	if s := st.Found.Snapshot; s != nil && s.Index > last {
		// The node has installed a snapshot that is newer than its whole log. It deletes that log at startup, so expect none of the old entries.
		first = s.Index + 1
	}
	for i := first; i <= last; i++ {
		var e raft.Log
		if err := st.Log.GetLog(i, &e); err != nil {
			return fmt.Errorf("entry %d of %d to %d: %w", i, first, last, err)
		}
		if want := driverEntry(i, p.terms[i]); e.Term != want.Term || !bytes.Equal(e.Data, want.Data) {
			return fmt.Errorf("entry %d is of term %d, not %d", i, e.Term, want.Term)
		}
	}
	if end := max(p.last, p.open.Last); st.Found.Last > end {
		return fmt.Errorf("entry %d, though only %d were ever written", st.Found.Last, end)
	}
	return nil
}

func (p promise) keptVote(st *storage.Store) error {
	term, candidate := uint64(0), ""
	if v, err := st.Stable.GetUint64([]byte(keyLastVoteTerm)); err == nil {
		term = v
	}
	if v, err := st.Stable.Get([]byte(keyLastVoteCand)); err == nil {
		candidate = string(v)
	}
	given := term == p.voteTerm && candidate == p.candidate
	// The power cut may lose a vote that was still being written. That is safe, because the vote had not been sent to the candidate yet.
	giving := p.open.Candidate != "" && term == p.open.Term
	if !given && !giving {
		return fmt.Errorf("voted in term %d for %q, not in %d for %q", term, candidate, p.voteTerm, p.candidate)
	}
	return nil
}

// cutPower simulates a power cut at the given number of points in the recorded disk events, and returns the problems that it found.
func cutPower(t *testing.T, events []disk.Event, points int, losses []disk.Loss, rng *rand.Rand) (wrong []string, lost int) {
	t.Helper()
	dir := t.TempDir()
	for n := range points {
		at := rng.IntN(len(events) + 1)
		p, err := promises(events[:at])
		require.NoError(t, err)
		for _, loss := range losses {
			to := filepath.Join(dir, fmt.Sprint(n, loss))
			k, err := disk.PowerCut(to, events[:at], loss, rng)
			require.NoError(t, err)
			lost += k
			if err := p.kept(to); err != nil {
				wrong = append(wrong, fmt.Sprintf("%s after %d operations, the last one %v: %v", loss, at, events[max(at, 1)-1], err))
			}
			require.NoError(t, os.RemoveAll(to))
		}
	}
	return wrong, lost
}

// recordDriver runs the child process that exercises the Raft storage until it exits, and returns the disk operations that it made.
func recordDriver(t *testing.T, seed uint64, steps int) []disk.Event {
	t.Helper()
	p, out := startDriver(t, t.TempDir(), seed, steps)
	require.NoError(t, p.Wait(), "%s", out)
	events := p.Events()
	last, err := promises(events)
	require.NoError(t, err)
	require.NotZero(t, last.last)
	require.NotZero(t, last.voteTerm)
	return events
}

var allLosses = []disk.Loss{disk.Drop, disk.Cut, disk.Tear}

func TestAcknowledgedWritesSurviveAPowerCut(t *testing.T) {
	const seed = 7
	events := recordDriver(t, seed, 60)
	wrong, lost := cutPower(t, events, 4, allLosses, rand.New(rand.NewPCG(seed, 2)))
	require.Empty(t, wrong)
	require.NotZero(t, lost, "no power cut took anything")
	t.Logf("%d operations recorded, %d lost at 4 crash points", len(events), lost)

	// The test must detect a store that does not sync its writes.
	unsynced := slices.DeleteFunc(slices.Clone(events), func(e disk.Event) bool { return e.Op == disk.Sync && strings.HasSuffix(e.Path, storage.LogFile) })
	p, err := promises(unsynced)
	require.NoError(t, err)
	to := t.TempDir()
	_, err = disk.PowerCut(to, unsynced, disk.Drop, rand.New(rand.NewPCG(seed, 3)))
	require.NoError(t, err)
	require.Error(t, p.kept(to))
}

// driveMain is the main function of the child process.
func driveMain() int {
	run := drive
	if os.Getenv(envNode) != "" {
		run = runNode
	}
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
