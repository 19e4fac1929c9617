// The files in an image's VOLUME are lost with the container, unless the service keeps them in a
// volume. This file tests that every command warns before it deletes such files.

package services

import (
	"testing"

	"github.com/stretchr/testify/require"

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
