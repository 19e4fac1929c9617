// This file kills the real DeploymentCoordinator and its participants in the phases that a deployment records in the database.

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
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/testkit/targets"
)

func TestDeploymentsSurviveKilledActors(t *testing.T) {
	sample.Long(t)
	db, cas := pgtest.New(t), t.TempDir()
	rounds, seed := chaosRounds(t), chaosSeed(t)
	synctest.Test(t, func(t *testing.T) {
		const role, daemons = fsm.DeploymentCoordinator, 2
		stored := make(chan struct{}) // A send on this channel succeeds only while the test is waiting for a deployment phase.
		f := bubble.NewWith(t, db, bubble.Options{
			Size: daemons, Seed: seed, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL, cfg.Roles = "file://"+cas, []fsm.Role{role}
				targets.Configure(cfg)
			},
			Outside: func(_ *bubble.Node, out *daemon.Outside) {
				out.Deploy.Stored = func(context.Context, model.Phase) {
					select {
					case stored <- struct{}{}:
					default:
					}
					<-time.After(5 * time.Millisecond) // Pause, so that the actor is killed during this deployment phase.
				}
			},
		})
		rng := rand.New(rand.NewPCG(seed, 3))
		traffic := targets.Start(t.Context(), func(n int) *http.Client { return f.Nodes[n%daemons].Client() }, 0)
		t.Cleanup(traffic.Wait)
		for round := range rounds {
			<-time.After(3400 * time.Millisecond) // Wait, so that the killed actors stay within their supervisor's limit on restarts.
			owner, epoch := f.ActiveAbove(role, 0, f.Nodes...)
			for range 1 + rng.IntN(6) {
				select {
				case <-stored:
				case <-time.After(5 * time.Minute):
					require.FailNow(t, "no deployment makes progress")
				}
			}
			switch round % 3 {
			case 0:
				require.NoError(t, f.Nodes[rng.IntN(daemons)].Actors().Crash("services/"+deploy.ParticipantService))
				continue
			case 1:
				require.NoError(t, owner.Actors().Crash(fmt.Sprintf("roles/%s/%d", role, epoch)))
			default:
				require.NoError(t, owner.Actors().Crash("roles/"+role.String()))
			}
			f.ActiveAbove(role, epoch, f.Nodes...)
		}
		f.Await("all daemons run the last deployment", func() bool { return traffic.Stop(daemons) })
		c, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer c.Close(context.Background())
		counts, err := traffic.Verdict(t.Context(), c)
		require.NoError(t, err)
		t.Log(counts)
		require.Greater(t, counts[model.Live], rounds/2)
		for _, n := range f.Nodes {
			require.Empty(t, n.Ended())
		}
	})
}
