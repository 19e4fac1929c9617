// The files in an image's VOLUME are lost with the container, unless the service keeps them in a
// volume. This file tests that every command warns before it deletes such files.

package services

import (
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestCommandsAskBeforeTheyDeleteFilesOutsideOfVolumes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const loss, refused = "deletes files: the image declares VOLUME /data", 5
		declaring := func(folder string, more ...string) []string {
			return w.shipping("run: [serve, declares="+folder+"]"+probed, append(more, "--image", "127.0.0.1:5000/shop:1")...)
		}
		w.writeSecretKey()
		script, declines, accepts := w.piping("the-api-key"), &pipeline{w: w, admin: true, typed: "n\n"}, &pipeline{w: w, admin: true, typed: "y\n"}
		script.exits(0, passed, declaring("/tmp")...)
		script.exits(0, "live", envVar("set", "MODE=first")...)
		job := declaring("/data")
		declines.exits(0, passed, job...)

		before := w.rolloutCount()
		keepImage := w.shipping(good, "--keep-image")
		for _, args := range [][]string{envVar("set", "--secret", "API_KEY"), envVar("unset", "MODE"), keepImage} {
			require.Contains(t, script.exits(refused, loss, args...), "--yes")
		}
		restart := []string{"env", "restart", production, "--wait"}
		for _, args := range [][]string{envVar("set", "MODE=second"), keepImage, restart, declaring("/data"), {"env", "deploy", production, w.release(good)}} {
			declines.exits(refused, loss, args...)
		}
		declines.exits(refused, loss, "env", "rollback", production)
		t.Log("a command that replaces no container does not ask")
		declines.exits(0, "nothing was restarted", envVar("set", "MODE=first")...)
		declines.exits(0, passed, job...)
		require.Equal(t, before, w.rolloutCount())
		script.exits(0, "no secrets", "secret", "list")

		accepts.exits(0, loss, envVar("set", "MODE=second")...)
		script.exits(0, "live", envVar("set", "MODE=third", "--yes")...)
		w.haveVariable("MODE", "third")
		script.exits(0, "warning: this replaces the containers", restart...)
		script.exits(0, "warning: this replaces the containers", declaring("/data")...)
		script.exits(0, "warning: this replaces the containers", "env", "rollback", production, "--wait")
		require.NotContains(t, declines.exits(0, "live", "env", "rollback", production, "--wait", "--yes"), loss)
		script.exits(0, passed, declaring("/data", "--yes")...)
		script.exits(0, passed, w.shipping("run: [serve, declares=/data]\nvolumes: {data: /data}"+probed, "--keep-image", "--yes")...)
		script.exits(0, "live", envVar("set", "MODE=fourth")...)
	})
}

func TestNoDeploymentDeletesChangedFilesWithoutConsent(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const loss = "deletes files: the image declares VOLUME /data"
		const writing = "run: [serve, declares=/data, writes-there]"
		job := func(more ...string) []string {
			return w.shipping(writing+probed, append(more, "--image", "127.0.0.1:5000/shop:1")...)
		}
		script, first := &pipeline{w: w, admin: true}, job()
		script.exits(0, passed, first...)
		before, next := w.rolloutCount(), w.release(good)
		for _, args := range [][]string{job(), {"env", "restart", production}, {"env", "deploy", production, next}} {
			require.Contains(t, script.exits(5, loss, args...), "--yes")
		}
		require.Contains(t, w.refusal(envPath+"/deploy", model.RolloutRequest{Version: next}), model.ErrUnkept.Code)
		script.exits(0, passed, first...)
		require.Equal(t, before, w.rolloutCount())

		form := w.press("restart")
		require.Contains(t, form.page, `name="discard" required`)
		require.Contains(t, form.confirm().page, model.ErrUnkept.Code)

		script.exits(0, passed, job("--yes")...)
		(&pipeline{w: w, admin: true, typed: "y\n"}).exits(0, "live", "env", "restart", production, "--wait")
		script.exits(0, "warning: this replaces the containers", "env", "rollback", production, "--wait")

		t.Log("a followed channel waits for consent too")
		const channel = "/v1/channels/shop/stable"
		w.via.Call(http.MethodPost, channel, release.ChannelRequest{}, nil)
		w.set(func(s *model.Settings) { s.Follow = "shop/stable" })
		script.exits(0, "", "release", "promote", "shop", next, "--to", "stable")
		w.Await("the rollout is refused", func() bool {
			r := w.environment().Latest
			return r != nil && r.Version == next && r.State == model.Refused
		})
		_, advice, _ := strings.Cut(w.environment().Latest.Reason, "without them: forgeyard ")
		script.exits(0, "live", append(strings.Fields(advice), "--wait")...)
	})
}
