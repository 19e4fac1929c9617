// This file tests that no version drops a volume with files by omission.

package services

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const withUploads = good + "\nvolumes: {uploads: uploads}"

var dropAdvice = regexp.MustCompile(`env deploy .* --drop-volume .*`)

func TestVolumeWithFilesIsDroppedOnlyByName(t *testing.T) {
	sample.Long(t)
	directlyAndByChannel(t, func(t *testing.T, w *world, ci *pipeline) {
		admin, photo := &pipeline{w: w, admin: true}, environmentDir(w.Hosts[2], "volumes/uploads/.photo")
		ci.exits(0, passed, w.shipping(good+"\nvolumes: {uploads: uploads, empty: empty}")...)
		require.NoError(t, os.WriteFile(photo, nil, 0o600))
		ci.exits(0, passed, w.shipping(withUploads, "--version", "kept")...)

		ci.exits(1, "{uploads: uploads}", w.shipping(good+"\nvolumes: {renamed: uploads}\nbefore: [true]")...)
		for _, phase := range w.environment().Latest.Phases {
			require.NotEqual(t, model.Before, phase.Phase)
		}
		out := ci.exits(1, "{uploads: uploads}", w.shipping(good, "--version", "without")...)
		admin.exits(0, "--drop-volume uploads", "env", "plan", production, "without")
		admin.exits(1, "--drop-volume uploads", "env", "deploy", production, "without", "--wait", "--drop-volume", "upload")
		w.serve("kept", w.Hosts...)

		t.Log("a stop makes no difference, and the advice works")
		admin.exits(0, "stop", "env", "stop", production, "--yes", "--wait")
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: "without"}), model.Reverted)
		admin.exits(0, "lacks uploads", strings.Fields(dropAdvice.FindString(out))...)
		w.serve("without", w.Hosts...)
		require.Empty(t, w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live).DroppedVolumes)

		t.Log("the files return with the volume, and a rollback is not held up")
		ci.exits(0, passed, w.shipping(withUploads)...)
		admin.exits(0, "lacks uploads", "env", "rollback", production)
		w.serve("without", w.Hosts...)
		require.FileExists(t, photo)
	})
}

func TestVolumeOfAnAbsentHostCountsAsFilled(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := &pipeline{w: w, admin: true}
		admin.exits(0, passed, w.shipping(withUploads)...)
		w.Net.Isolate(w.Hosts[2].Address())
		w.awaitPresent(2)
		job := w.shipping(good, "--absent", "1")
		admin.exits(1, "--drop-volume uploads --absent 1", job...)
		for range 2 {
			admin.exits(0, passed, append(job, "--drop-volume", "uploads")...)
		}
	})
}
