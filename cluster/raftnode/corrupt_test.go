// This file damages the files of a stopped node. The node must either refuse to start with a clear error, or start and
// reach the same state as the others. It must never vote, lead or answer on the basis of damaged data.

package raftnode

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/raftnode/internal/storage"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/disk"
)

// fileClasses maps each kind of file to its pattern within a node's directory.
var fileClasses = map[string]string{
	"log store":       "raft/raft.db",
	"snapshot meta":   "raft/snapshots/*/meta.json",
	"snapshot state":  "raft/snapshots/*/state.bin",
	"snapshot seal":   "raft/snapshots/*/seal",
	"marker":          "identity/raft-marker.json",
	"high-water mark": "identity/raft-high-water.json",
	"tail mark":       "identity/raft-tail",
}

// verdict is the outcome of starting a node with damaged files.
type verdict int

const (
	refused verdict = iota
	same            // all acknowledged data is present, and the state is unchanged
	equal           // the state is intact, and the restarted node caught up with its peers
)

// past is the Raft state that a node had acknowledged before its files were damaged.
type past struct {
	terms    map[uint64]uint64 // the term of each entry, by index
	term     uint64
	voteTerm uint64
	vote     string
	state    [32]byte // the hash of the state that the node must show at its next start
}

func pastOf(t testing.TB, m *member) past {
	t.Helper()
	cfg := m.config()
	require.NoError(t, cfg.setDefaults())
	st, err := openStore(cfg)
	require.NoError(t, err)
	p := past{terms: map[uint64]uint64{}, term: st.Found.Term, state: st.Found.State.Hash()}
	for i := st.Found.First; i <= st.Found.Last; i++ {
		var e raft.Log
		require.NoError(t, st.Log.GetLog(i, &e))
		p.terms[i] = e.Term
	}
	p.voteTerm, _ = st.Stable.GetUint64([]byte(keyLastVoteTerm))
	vote, _ := st.Stable.Get([]byte(keyLastVoteCand))
	p.vote = string(vote)
	require.NoError(t, st.Close())
	return p
}

// forgotten returns an error if the reopened store lacks anything that was acknowledged. Entries that the snapshot
// covers may be missing.
func (p past) forgotten(st *storage.Store) error {
	if st.Found.Term != p.term {
		return fmt.Errorf("term %d, not %d", st.Found.Term, p.term)
	}
	term, _ := st.Stable.GetUint64([]byte(keyLastVoteTerm))
	if vote, _ := st.Stable.Get([]byte(keyLastVoteCand)); term != p.voteTerm || string(vote) != p.vote {
		return fmt.Errorf("voted in term %d for %q, not in %d for %q", term, vote, p.voteTerm, p.vote)
	}
	if st.Found.State.Hash() != p.state {
		return errors.New("another state")
	}
	covered := uint64(0)
	if st.Found.Snapshot != nil {
		covered = st.Found.Snapshot.Index
	}
	for i, term := range p.terms {
		var e raft.Log
		switch err := st.Log.GetLog(i, &e); {
		case errors.Is(err, raft.ErrLogNotFound) && i <= covered:
		case err != nil:
			return fmt.Errorf("entry %d: %w", i, err)
		case e.Term != term:
			return fmt.Errorf("entry %d is of term %d, not %d", i, e.Term, term)
		}
	}
	return nil
}

// damageOne corrupts one of member m's files, and tries to open m's Raft store. If the store opens and rejoin is true, it runs the node until it has
// caught up. It always restores the file afterwards. The first call saves the undamaged node's acknowledged state in *was, and later calls reuse it.
func (f *fleet) damageOne(l *ledger, m *member, was *past, rejoin bool, pattern string, damage func(b []byte) ([]byte, string)) verdict {
	f.t.Helper()
	if was.terms == nil {
		*was = pastOf(f.t, m)
	}
	paths, err := filepath.Glob(filepath.Join(m.dir, pattern))
	require.NoError(f.t, err)
	require.NotEmpty(f.t, paths, pattern)
	path := paths[len(paths)-1] // If there are several snapshots, take the newest.
	whole, err := os.ReadFile(path)
	require.NoError(f.t, err)
	bad, how := damage(whole)
	require.NotEqual(f.t, whole, bad)
	require.NoError(f.t, os.WriteFile(path, bad, 0o600))
	what := fmt.Sprintf("%s: %s", filepath.Base(path), how)

	before := files(f.t, m.dir)
	cfg := m.config()
	require.NoError(f.t, cfg.setDefaults())
	st, err := openStore(cfg)
	if err == nil {
		require.NoError(f.t, was.forgotten(st), what)
		require.NoError(f.t, st.Close())
		if !rejoin {
			require.NoError(f.t, os.WriteFile(path, whole, 0o600))
			return same
		}
		m.start(l.watch)
		f.eventually(func() bool {
			_, leads := m.node.Leadership()
			return leads || !m.node.View().KnownLeader.IsZero()
		})
		leader := f.leader().node
		f.propose(leader, fsm.SetMaintenance{ExpectedEpoch: leader.View().MaintenanceEpoch, State: fsm.ReadOnly})
		l.equal(f)
		require.NoError(f.t, m.node.Failure(), what)
		m.close()
		*was = past{}
		// Restore the file if it is still damaged. That happens with a Raft snapshot, because the node falls
		// back on another snapshot and never rewrites the damaged one.
		if now, err := os.ReadFile(path); err == nil && bytes.Equal(now, bad) {
			require.NoError(f.t, os.WriteFile(path, whole, 0o600))
		}
		return equal
	}
	var typed *cluster.Error
	require.ErrorAs(f.t, err, &typed, what)
	require.Equal(f.t, cluster.StorageFailure, typed.Kind, "%s: %v", what, err)
	require.NotEmpty(f.t, typed.Code, what)
	require.NotEmpty(f.t, typed.Hint, what)
	require.Equal(f.t, before, files(f.t, m.dir), "%s: the files were changed", what)
	require.NoError(f.t, os.WriteFile(path, whole, 0o600))
	return refused
}

// runDamage corrupts files of the given classes on one of three nodes, by flipping bits and by truncating.
// Where the damaged Raft store still opens, it also restarts the node in a sample of the cases; `rejoins` is
// the sampling interval. It samples because a restart takes a hundred times as long as reading the files.
func runDamage(t *testing.T, seed uint64, flips, cuts, rejoins int, classes ...string) {
	t.Helper()
	withDisks(t, func(t *testing.T, f *fleet, _ map[fsm.NodeID]*badDisk, l *ledger) {
		leader := f.leader()
		m := f.others(leader)[0]
		fill(t, leader, 16, 16)
		l.equal(f)
		for range 2 {
			require.NoError(t, m.node.lib.raft.Snapshot().Error())
			fill(t, leader, 4, 5)
			l.equal(f)
		}
		m.close()

		rng, was := rand.New(rand.NewPCG(seed, 0)), past{}
		for _, class := range classes {
			var v [equal + 1]int
			for n := range flips + cuts {
				damage := func(b []byte) ([]byte, string) { return disk.Flip(b, rng) }
				if n >= flips {
					damage = func(b []byte) ([]byte, string) { return disk.Shorten(b, n-flips, cuts) }
				}
				rejoin := (v[same]+v[equal])%rejoins == 0
				v[f.damageOne(l, m, &was, rejoin, fileClasses[class], damage)]++
			}
			t.Logf("%-15s %d refused, %d with everything promised, of those %d equal to the others again", class, v[refused], v[same]+v[equal], v[equal])
		}
		m.start(l.watch)
		l.equal(f)
		require.Less(t, m.node.View().RaftTerm, uint64(10), "nobody stood against the leader")
	})
}

func TestNodeDetectsOrToleratesDamagedRaftFiles(t *testing.T) {
	runDamage(t, 3, 2, 1, 5, slices.Sorted(maps.Keys(fileClasses))...)
}
