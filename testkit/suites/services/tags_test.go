// This file tests, on simulated hosts, that a version stays one image although its tag moves, and that it keeps its probes.

package services

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	movingTag     = "registry.test/shop:latest"
	taggedService = "image: " + movingTag + "\n" + good
	secondSite    = "shop/second"
)

// moveTag points movingTag at the image with the given content, and returns its digest.
func (w *world) moveTag(content string) string {
	digest := fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(content)))
	for _, h := range w.Hosts {
		h.MoveTag(movingTag, digest)
	}
	return digest
}

func (w *world) runDigest(environment, digest string) {
	w.t.Helper()
	for _, h := range w.Hosts {
		w.Await(h.Name+" runs "+digest, func() bool { return slices.Equal(h.Variables(environment, "IMAGE_DIGEST"), []string{digest}) })
	}
}

// deploySecond requests a deployment to a second environment on the same hosts.
func (w *world) deploySecond(version string) (r model.Rollout) {
	settings := model.Settings{Name: secondSite, Hosts: []string{rollouts.Label}, Listen: ":8081", Rollout: model.Policy{Watch: new(model.Duration)}}
	w.via.Call(http.MethodPost, "/v1/environments", settings, nil)
	w.via.Call(http.MethodPost, "/v1/environments/"+secondSite+"/deploy", model.RolloutRequest{Version: version}, &r)
	return r
}

// deployWithSetting deploys a version with a changed variable.
func (w *world) deployWithSetting(version, value string) {
	w.t.Helper()
	w.set(func(s *model.Settings) { s.Env = map[string]string{"SETTING": value} })
	w.ends(w.request(model.Deploy, model.RolloutRequest{Version: version}), model.Live)
}

func TestShipMakesANewVersionExactlyWhenTheTagHasMoved(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		ci, job := w.withToken("ci", "--ship", production), w.shipping(taggedService)
		monday := w.moveTag("monday")
		ci.exits(0, monday, job...)
		ci.exits(0, passed, job...)
		require.Equal(t, 1, w.rolloutCount())

		t.Log("the tag moves again as soon as it is resolved")
		tuesday := w.moveTag("tuesday")
		ci.answered = func(r *http.Request) error {
			if strings.HasSuffix(r.URL.Path, "/image-lookups") {
				w.moveTag("wednesday")
			}
			return nil
		}
		ci.exits(0, passed, job...)
		ci.answered = nil
		w.runDigest(production, tuesday)

		t.Log("an image that was rolled back does not return")
		w.moveTag("tuesday")
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		ci.exits(1, "rolled back", job...)
		w.runDigest(production, monday)

		t.Log("a named version keeps its image")
		thursday := w.moveTag("thursday")
		ci.exits(0, thursday, append(job, "--version", "4", "--no-deploy")...)
		w.moveTag("friday")
		ci.follows(ci.exits(1, "has moved", append(job, "--version", "4")...), "existing release")
		w.runDigest(production, thursday)

		t.Log("a tag that cannot be resolved is no success")
		w.Hosts[0].MoveTag(movingTag, "")
		require.Contains(t, ci.exits(1, "FY-SVC-016", job...), "manifest unknown")
		for _, h := range w.Hosts {
			h.KillLink()
		}
		ci.exits(1, "FY-SVC-016", job...)
		require.Equal(t, 3, w.count(`SELECT count(*) FROM forge.releases`))
	})
}

func TestShipReusesAnUnpinnedReleaseUntilItsTagMoves(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		ci, job := w.withToken("ci", "--ship", production), w.shipping("image: shop:1\n"+good)
		for _, h := range w.Hosts { // Without a host, the release names only the tag.
			w.Net.Isolate(h.Address())
		}
		w.awaitPresent(0)
		ci.exits(cli.ExitUsage, "no version can be derived", w.shipping(taggedService, "--no-deploy")...)
		ci.exits(0, "warning: if the tag", append(job, "--no-deploy")...)
		w.Heal()
		w.awaitPresent(3)
		var releases release.ReleaseList
		w.via.Call(http.MethodGet, "/v1/releases", nil, &releases)
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: releases.Releases[0].Version}), model.Live)
		w.serve(w.environment().Live.Version, w.Hosts...)
		ci.exits(0, "exists already", job...)
		require.Equal(t, 1, w.rolloutCount())

		moved := w.moveTag("moved")
		w.Hosts[0].MoveTag("shop:1", moved)
		ci.exits(0, "exists already", append(job, "--keep-image")...)
		ci.exits(0, passed, job...)
		w.runDigest(production, moved)

		w.Hosts[0].MoveTag("shop:1", w.moveTag("moved again"))
		ci.exits(0, "exists already", append(job, "--keep-image")...)
		ci.exits(0, passed, w.shipping("image: shop:1\n"+good, "--keep-image")...)
		w.runDigest(production, moved)
	})
}

func TestReleaseKeepsItsDigestInEveryEnvironment(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version, tested := w.release(taggedService), w.moveTag("tested")
		restore := w.backUp("release_digests")
		w.deployWithSetting(version, "first")
		w.moveTag("untested")
		w.deployWithSetting(version, "second")
		w.runDigest(production, tested)

		t.Log("after a restore of the database, only the hosts know the digest")
		w.recoverDatabase(restore)
		w.awaitPresent(3)
		w.finds("FY-SVC-022")
		w.deployWithSetting(version, "third")
		w.runDigest(production, tested)

		t.Log("the digest outlasts the rollouts that used it")
		w.runOnly(w.deploy())
		w.exec(`BEGIN; SET LOCAL session_replication_role = replica; UPDATE forge.rollouts SET progress = progress - 'image_digest'; COMMIT`)
		w.ends(w.deploySecond(version), model.Live)
		w.runDigest(secondSite, tested)
	})
}

func TestEnvironmentsThatResolveATagAtOnceGetOneDigest(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version := w.release(taggedService)
		first, resume := w.holdAt(model.Stage, version)
		winner := w.moveTag("winner")
		w.ends(w.deploySecond(version), model.Live)
		w.moveTag("loser")
		resume()
		require.Contains(t, w.ends(first, model.Reverted).Reason, "repeat the command")
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: version}), model.Live)
		w.runDigest(production, winner)
	})
}

func TestEnvironmentKeepsTheDigestThatItHadBeforeTheUpgrade(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		version, own := w.release(taggedService), w.moveTag("own")
		w.deployWithSetting(version, "first")
		other := w.moveTag("of another environment")
		w.exec(`UPDATE forge.release_digests SET digest = '` + other + `'`) // Forgeyard 0.10.0 let environments differ.
		w.deployWithSetting(version, "second")
		w.runDigest(production, own)

		w.exec(`DELETE FROM forge.release_digests`)
		w.ends(w.deploySecond(version), model.Live)
		w.runDigest(secondSite, own)
	})
}

func TestOnlyNewReleasesAreProbedAtTheirDomain(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const byAddress, byDomain = "run: [serve, host=127.0.0.1]", "run: [serve, host=shop.localhost]"
		w.set(func(s *model.Settings) { s.Domains, s.TLS = []string{"shop.localhost"}, model.TLSNone })
		// Store the first rollout as 0.10.0 did, without a visitor.
		w.exec(`CREATE FUNCTION plain() RETURNS trigger LANGUAGE plpgsql
			  AS $$ BEGIN NEW.progress := NEW.progress - 'visitor'; RETURN NEW; END $$;
			CREATE TRIGGER plain BEFORE UPDATE ON forge.rollouts FOR EACH ROW EXECUTE FUNCTION plain()`)
		old := w.try(byAddress+probed, model.Live).Version
		<-time.After(10 * time.Second) // Let the watch pass.
		w.exec(`DROP TRIGGER plain ON forge.rollouts`)
		w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live)

		require.Contains(t, w.try(byAddress+probed, model.Reverted).Reason, "health.host")
		w.try(byAddress+"\nhealth: {http: /up, host: 127.0.0.1}", model.Live)
		w.try(byDomain+"\nhealth: {front_page: true}", model.Live)
		w.try("run: [serve, host=shop.localhost, never-healthy]\nhealth: {front_page: true, within: 3s}", model.Reverted)
		w.try(byDomain+probed, model.Live)
		w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live)
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: old}), model.Live)
	})
}
