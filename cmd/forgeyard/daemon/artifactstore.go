// This file opens the artifact store, and starts the loops that track which site owns it. A site is one set of daemons with their database, so a fleet that
// is restored from a backup is a second site.

package daemon

import (
	"context"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/recovery/dbrecovery"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// site holds the components that check whether this daemon's database owns the artifact store and the
// published release channels. A restored copy of the database could own them instead.
type site struct {
	keeper     *storesite.Keeper // decides whether this daemon may take ownership of the artifact store and delete blobs in it
	publishers pointers.Publishers
	recovery   dbrecovery.Recovery
}

func newSite(p *process, db *database, c *consensus) site {
	keeper := &storesite.Keeper{DB: db.store, Self: p.self, View: c.backend.View, URL: p.cfg.CAS.URL}
	// Ignore the error here, because the release module reports a misconfigured publisher.
	publishers, _ := pointers.Open(p.cfg.Release.Publishers, p.out.Release.Publishers)
	return site{keeper: keeper, publishers: publishers, recovery: dbrecovery.Recovery{
		Store: db.store, Backend: c.backend, Migrate: db.migrate,
		Surveyor: storesite.Surveyor{Cluster: p.self.Cluster, URL: p.cfg.CAS.URL, Publishers: publishers, Processes: keeper.Processes},
	}}
}

// openArtifactStore opens the store that all daemons share. If the store is unreachable, each use tries again, and Raft
// and the roles keep working without it.
func openArtifactStore(ctx context.Context, p *process, site *storesite.Keeper) (artifact.Store, error) {
	if site.URL == "" {
		return nil, nil
	}
	blobs, err := site.Open(ctx, artifact.Options{Spool: filepath.Join(p.cfg.DataDir, "cache"), Logger: p.log})
	if err != nil {
		return nil, err
	}
	p.life.onStop("the artifact store", func(context.Context) error { return blobs.Close() })
	runStoreLoop(p, "store-site", site.Follow)
	runStoreLoop(p, "store-site-answers", site.Answer)
	return blobs, nil
}

// storeStopTimeout is how long a stopping daemon waits for a pending call to the artifact store. The
// limit is needed because a call on a hung network file system ignores its context.
const storeStopTimeout = time.Second

// runStoreLoop runs a loop that uses the artifact store, until the daemon stops.
func runStoreLoop(p *process, name string, loop func(context.Context)) {
	ended := tasks.Async(func() error {
		return p.life.supervised.Run(p.life.ctx, name, func(ctx context.Context) error { loop(ctx); return nil })
	})
	p.life.onStop(name, func(context.Context) error {
		select {
		case <-ended:
		case <-time.After(storeStopTimeout):
		}
		return nil
	})
}
