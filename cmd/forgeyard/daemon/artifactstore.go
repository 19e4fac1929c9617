// The artifact store, and the loops that say which site owns it.

package daemon

import (
	"context"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// openArtifactStore opens the store that all daemons share. One that cannot be
// reached is tried at each use; coordination goes on without it.
func (d *Daemon) openArtifactStore(ctx context.Context) error {
	site := d.site
	if site.URL == "" {
		return nil
	}
	store, err := site.Open(ctx, artifact.Options{Spool: filepath.Join(d.cfg.DataDir, "cache"), Logger: d.log})
	if err != nil {
		return err
	}
	d.onStop("the artifact store", func(context.Context) error { return store.Close() })
	d.blobs = store
	d.besideStore("the store's site", site.Follow)
	d.besideStore("answers to other sites", site.Answer)
	return nil
}

// hungShare is how long a stopping daemon waits for a call to the store, which ignores deadlines while its share hangs.
const hungShare = time.Second

// besideStore runs a loop that uses the store until Stop.
func (d *Daemon) besideStore(name string, loop func(context.Context)) {
	ended := tasks.Async(func() error {
		return d.restarting(name, func(ctx context.Context) error { loop(ctx); return nil })(d.ctx)
	})
	d.onStop(name, func(context.Context) error {
		select {
		case <-ended:
		case <-time.After(hungShare):
		}
		return nil
	})
}
