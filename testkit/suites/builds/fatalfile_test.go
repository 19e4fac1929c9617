// This file tests that a build file that makes daemons exit fails its build, and that ordinary failovers do not.

package builds

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// readers holds each coordinator that begins to read a build file, until the test lets it continue.
type readers struct {
	held    atomic.Bool
	arrived chan reader
}

// reader is a coordinator that waits in its read until resume is closed.
type reader struct {
	node   *bubble.Node
	resume chan struct{}
}

func inWorldOfReaders(t *testing.T, test func(*testing.T, *world, *readers)) {
	r := &readers{}
	inWorld(t, options{size: 3, outside: func(n *bubble.Node, out *daemon.Outside) {
		out.Source.At = func(step source.Step) {
			if step == "reading" && r.held.Load() {
				resume := make(chan struct{})
				r.arrived <- reader{n, resume}
				<-resume
			}
		}
	}}, func(t *testing.T, w *world) {
		r.arrived = make(chan reader, 10)
		r.held.Store(true)
		w.agent("agent", nil)
		test(t, w, r)
	})
}

// next waits until the role's owner is reading, and returns its daemon. Later requests go to another daemon.
// A reader whose daemon has lost the role meanwhile continues at once.
func (r *readers) next(w *world) (owner *bubble.Node, others []*bubble.Node, resume func()) {
	running := slices.DeleteFunc(slices.Clone(w.Nodes), func(n *bubble.Node) bool { return !n.Running() })
	for {
		w.Await("a coordinator reads the file", func() bool { return len(r.arrived) > 0 })
		held := <-r.arrived
		if owner, _ = w.ActiveAbove(role, 0, running...); owner != held.node {
			close(held.resume)
			continue
		}
		others = slices.DeleteFunc(running, func(n *bubble.Node) bool { return n == owner })
		w.via = others[0]
		return owner, others, func() { close(held.resume) }
	}
}

func TestBuildWhoseFileMakesDaemonsExitFailsAndTheFleetGoesOn(t *testing.T) {
	sample.Long(t)
	inWorldOfReaders(t, func(t *testing.T, w *world, r *readers) {
		fatal := w.push(trunk, pushes.Files{buildFile: releasing})
		for death := range 2 {
			owner, _, resume := r.next(w)
			owner.Kill()
			resume()
			if death == 0 { // The second daemon stays down, so a third death would cost the quorum.
				require.NoError(t, owner.Start(daemon.Start{}))
			}
		}
		reason := w.reaches(fatal, model.Failed).Reason
		require.Contains(t, reason, "two attempts to read .forgeyard.yaml ended with the exit of their daemon")
		require.Contains(t, reason, "FY-INPUT-003")
		w.shows(fatal, "forgeyard/push", model.StatusFailure)

		t.Log("another commit with the same file fails without a read, and a changed file is built")
		w.reaches(w.push(trunk, pushes.Files{buildFile: releasing, "README": "new"}), model.Failed)
		require.Empty(t, r.arrived)
		r.held.Store(false)
		w.reaches(w.push(trunk, pushes.Files{buildFile: releasing + "# changed"}), model.Succeeded)
		w.via.Await("two daemons remain", func(s health.ClusterStatus) bool { return s.Quorum.VotersHealthy == 2 })
	})
}

func TestOrdinaryFailoversWhileReadingDoNotFailABuild(t *testing.T) {
	sample.Long(t)
	t.Parallel()
	for _, fault := range []string{"stopped", "cut off"} {
		t.Run(fault, func(t *testing.T) {
			inWorldOfReaders(t, func(t *testing.T, w *world, r *readers) {
				commit := w.push("refs/heads/topic", pushes.Files{buildFile: releasing})
				for range 2 {
					owner, others, resume := r.next(w)
					_, epoch := w.ActiveAbove(role, 0, owner)
					if fault == "stopped" {
						owner.Leave()
						<-time.After(time.Second) // The stop has begun, so the reader cannot store its plan.
						resume()
						require.NoError(t, owner.Start(daemon.Start{}))
						continue
					}
					w.Isolate(owner)
					w.ActiveAbove(role, epoch, others...)
					w.Heal()
					resume()
					<-time.After(time.Second)
				}
				_, _, resume := r.next(w)
				r.held.Store(false)
				resume()
				w.reaches(commit, model.Succeeded)
				require.Zero(t, w.count(`SELECT count(*) FROM forge.read_attempts`))
			})
		})
	}
}
