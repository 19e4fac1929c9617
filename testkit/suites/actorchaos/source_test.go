// This file tests the real SourceCoordinator under random kills of its supervisor and role actor, while commits are
// pushed.

package actorchaos

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/source"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestBuildsSurviveKilledActors(t *testing.T) {
	sample.Long(t)
	db, cas, traffic := pgtest.New(t), t.TempDir(), pushes.NewTraffic(t, t.TempDir(), "[test]")
	rounds, seed := chaosRounds(t), chaosSeed(t)
	synctest.Test(t, func(t *testing.T) {
		const role = fsm.SourceCoordinator
		f := bubble.NewWith(t, db, bubble.Options{
			Size: 1, Seed: seed, Log: io.Discard,
			Config: func(cfg *config.Config) { traffic.Configure(cfg); cfg.CAS.URL = "file://" + cas },
			Outside: func(_ *bubble.Node, out *daemon.Outside) {
				// Slow each step of a build down, so that a kill can fall between two steps.
				out.Source.At = func(source.Step) { <-time.After(200 * time.Millisecond) }
			},
		})
		f.StartAgent("agent", 4, runner.ExecutorFunc(func(context.Context, runner.Task, io.Writer) runner.Exit { return runner.Exit{Code: new(0)} }))
		n, rng := f.Nodes[0], rand.New(rand.NewPCG(seed, 5))
		c, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer c.Close(context.Background())
		t.Cleanup(traffic.Wait)
		traffic.Start(t.Context(), func(ctx context.Context, _ int, method, path string, header http.Header, req, resp any) (int, error) {
			return n.Ask(ctx, method, path, header, req, resp)
		}, 2*time.Second)

		_, epoch := f.ActiveAbove(role, 0, n)
		for range rounds {
			<-time.After(3400 * time.Millisecond) // Wait, so that the killed actors stay within their supervisor's limit on restarts.
			f.Await("a build is being started", func() (pending bool) {
				require.NoError(t, c.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM forge.builds WHERE state = 'pending')`).Scan(&pending))
				return pending
			})
			<-time.After(time.Duration(rng.Int64N(int64(500 * time.Millisecond))))
			victims := []string{fmt.Sprintf("roles/%s/%d", role, epoch), "roles/" + role.String()}
			require.NoError(t, n.Actors().Crash(victims[rng.IntN(len(victims))]))
			_, epoch = f.ActiveAbove(role, epoch, n)
		}
		f.Await("the last push is built", func() bool { return traffic.Stop(t.Context(), c) })
		builds, err := traffic.Verdict(t.Context(), c)
		require.NoError(t, err)
		require.Greater(t, builds, rounds)
		require.Empty(t, n.Ended())
	})
}
