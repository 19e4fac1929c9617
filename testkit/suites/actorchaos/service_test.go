// This file tests the real DeploymentCoordinator under random kills of its supervisor and role actor, while a service
// is deployed.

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
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRolloutsSurviveKilledActors(t *testing.T) {
	sample.Long(t)
	db, cas := pgtest.New(t), t.TempDir()
	rounds, seed := chaosRounds(t), chaosSeed(t)
	synctest.Test(t, func(t *testing.T) {
		const role = fsm.DeploymentCoordinator
		f := bubble.NewWith(t, db, bubble.Options{
			Size: 1, Seed: seed, Log: io.Discard,
			Config: func(cfg *config.Config) { cfg.CAS.URL = "file://" + cas },
			Outside: func(_ *bubble.Node, out *daemon.Outside) {
				// Slow each rollout phase down, so that a kill can hit any of them.
				out.Service.Before = func(string, model.Phase) { <-time.After(100 * time.Millisecond) }
			},
		})
		f.StartHost("web1")
		f.StartHost("web2")
		n, rng := f.Nodes[0], rand.New(rand.NewPCG(seed, 6))
		c, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer c.Close(context.Background())
		traffic := rollouts.Start(t.Context(), func(int) *http.Client { return n.Client() }, f.Hosts, 3*time.Second)
		t.Cleanup(traffic.Wait)

		_, epoch := f.ActiveAbove(role, 0, n)
		for range rounds {
			<-time.After(3400 * time.Millisecond) // Wait, so that the killed actors stay within their supervisor's limit on restarts.
			f.Await("a rollout runs", func() (running bool) {
				require.NoError(t, c.QueryRow(t.Context(), `SELECT EXISTS (SELECT FROM forge.rollouts WHERE state = 'running')`).Scan(&running))
				return running
			})
			<-time.After(time.Duration(rng.Int64N(int64(time.Second))))
			victims := []string{fmt.Sprintf("roles/%s/%d", role, epoch), "roles/" + role.String()}
			require.NoError(t, n.Actors().Crash(victims[rng.IntN(len(victims))]))
			_, epoch = f.ActiveAbove(role, epoch, n)
		}
		f.Await("all hosts serve what is live", func() bool { return traffic.Stop(t.Context(), c) })
		live, err := rollouts.Verdict(t.Context(), c)
		require.NoError(t, err)
		require.Greater(t, live, rounds/2)
		require.Empty(t, n.Ended())
	})
}
