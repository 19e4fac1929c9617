// This file tests what retention deletes automatically.

package services

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestRetentionKeepsReleasesThatAreStillNeeded(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 1, func(cfg *config.Config) { cfg.Retention.Releases = 24 * time.Hour }, func(t *testing.T, w *world) {
		replaced, rollback, live := w.deploy(), w.deploy(), w.deploy()
		published, unused, young, newest := w.release(good), w.release(good), w.release(good), w.release(good)
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{}, nil)
		w.via.Call(http.MethodPost, "/v1/channels/shop/stable/promote", release.PromoteRequest{Version: published}, nil)
		w.exec(`BEGIN; SET LOCAL session_replication_role = replica;
UPDATE forge.releases SET created_at = created_at - interval '2 days' WHERE version <> '` + young + `'; COMMIT`)
		const kept = `SELECT count(*) FROM forge.releases WHERE deleted_at IS NULL AND version = ANY ($1)`
		w.Await("the old releases are deleted", func() bool { return w.count(kept, []string{replaced, unused}) == 0 })
		require.Equal(t, 5, w.count(kept, []string{rollback, live, published, young, newest}))
	})
}
