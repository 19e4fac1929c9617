// This file tests the real ReleaseCoordinator under random kills of its supervisor and role actor, while clients
// promote.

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

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestChannelsSurviveKilledActors(t *testing.T) {
	sample.Long(t)
	db, traffic := pgtest.New(t), channels.NewTraffic(t.TempDir())
	rounds, seed := chaosRounds(t), chaosSeed(t)
	synctest.Test(t, func(t *testing.T) {
		const role = fsm.ReleaseCoordinator
		f := bubble.NewWith(t, db, bubble.Options{
			Size: 1, Seed: seed, Log: io.Discard, Config: traffic.Configure, Outside: func(_ *bubble.Node, out *daemon.Outside) { traffic.Equip(out) },
		})
		n, rng := f.Nodes[0], rand.New(rand.NewPCG(seed, 2))
		c, err := pgx.Connect(t.Context(), db.Super)
		require.NoError(t, err)
		defer c.Close(context.Background())
		count := func(sql string) (n int) {
			require.NoError(t, c.QueryRow(t.Context(), sql).Scan(&n))
			return n
		}
		t.Cleanup(traffic.Wait)
		traffic.Start(t.Context(), func(ctx context.Context, _ int, method, path string, header http.Header, req, resp any) (int, error) {
			return n.Ask(ctx, method, path, header, req, resp)
		}, 100*time.Millisecond)

		_, epoch := f.ActiveAbove(role, 0, n)
		for range rounds {
			<-time.After(3400 * time.Millisecond) // Wait, so that the killed actors stay within their supervisor's limit on restarts.
			f.Await("a publication is under way", func() bool { return count(`SELECT count(*) FROM forge.publications WHERE state = 'Publishing'`) > 0 })
			<-time.After(time.Duration(rng.Int64N(int64(250 * time.Millisecond))))
			victims := []string{fmt.Sprintf("roles/%s/%d", role, epoch), "roles/" + role.String()}
			require.NoError(t, n.Actors().Crash(victims[rng.IntN(len(victims))]))
			_, epoch = f.ActiveAbove(role, epoch, n)
		}
		f.Await("the last promotions finish", traffic.Stop)
		published, err := traffic.Verdict(t.Context(), c)
		require.NoError(t, err)
		require.Greater(t, published, rounds)
		require.NotZero(t, count(`SELECT count(*) FROM forge.outbox WHERE kind = 'publication.unknown'`), "no kill interrupted a publication")
		require.Empty(t, n.Ended())
	})
}
