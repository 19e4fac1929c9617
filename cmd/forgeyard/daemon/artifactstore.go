// The artifact store, and the loops that say which site owns it.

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

// site ties the database to the data outside it: the artifact store and the published channels.
type site struct {
	keeper     *storesite.Keeper // decides whether this daemon may claim the artifact store and delete in it
	publishers pointers.Publishers
	recovery   dbrecovery.Recovery
}

func newSite(p *process, db *database, c *consensus) site {
	keeper := &storesite.Keeper{DB: db.store, Self: p.self, View: c.backend.View, URL: p.cfg.CAS.URL}
	publishers, _ := pointers.Open(p.cfg.Release.Publishers, p.out.Release.Publishers) // the release module refuses a wrong publisher
	return site{keeper: keeper, publishers: publishers, recovery: dbrecovery.Recovery{
		Store: db.store, Backend: c.backend, Migrate: db.migrate,
		Surveyor: storesite.Surveyor{Cluster: p.self.Cluster, URL: p.cfg.CAS.URL, Publishers: publishers, Processes: keeper.Processes},
	}}
}

// openArtifactStore opens the store that all daemons share. One that cannot be
// reached is tried at each use; coordination goes on without it.
func openArtifactStore(ctx context.Context, p *process, site *storesite.Keeper) (artifact.Store, error) {
	if site.URL == "" {
		return nil, nil
	}
	blobs, err := site.Open(ctx, artifact.Options{Spool: filepath.Join(p.cfg.DataDir, "cache"), Logger: p.log})
	if err != nil {
		return nil, err
	}
	p.life.onStop("the artifact store", func(context.Context) error { return blobs.Close() })
	besideStore(p, "store-site", site.Follow)
	besideStore(p, "store-site-answers", site.Answer)
	return blobs, nil
}

// hungShare is how long a stopping daemon waits for a call to the store, which ignores deadlines while its share hangs.
const hungShare = time.Second

// besideStore runs a loop that uses the store until Stop.
func besideStore(p *process, name string, loop func(context.Context)) {
	ended := tasks.Async(func() error {
		return p.life.supervised.Run(p.life.ctx, name, func(ctx context.Context) error { loop(ctx); return nil })
	})
	p.life.onStop(name, func(context.Context) error {
		select {
		case <-ended:
		case <-time.After(hungShare):
		}
		return nil
	})
}
