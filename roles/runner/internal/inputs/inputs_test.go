// This test checks how a job's source tree is merged with the output of another job.

package inputs

import (
	"bytes"
	"cmp"
	"context"
	"os"
	"path/filepath"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
)

func TestJobInputsAreMergedIntoTheSourceTree(t *testing.T) {
	for name, c := range map[string]struct {
		// These are the paths of two files, one in the source tree and one in the job's input. Their contents are "source" and "input".
		source, input string
		disk          int64
		atSource      string // the expected content at the source's path
		failure       string
	}{
		"one directory":          {source: "d/a", input: "d/b", atSource: "source"},
		"one file":               {source: "a", input: "a", atSource: "input"},
		"a file and a directory": {source: "a", input: "a/b", failure: "a directory in one archive but not in another"},
		"too large together":     {source: "a", input: "b", disk: 8, failure: "the output bin of build cannot be unpacked"},
	} {
		t.Run(name, func(t *testing.T) {
			archives := map[model.Digest][]byte{}
			pack := func(path, text string) string {
				var archive bytes.Buffer
				dir := t.TempDir()
				require.NoError(t, os.CopyFS(dir, fstest.MapFS{path: {Data: []byte(text)}}))
				_, err := artifact.PackZstd(t.Context(), dir, nil, artifact.Limits{}, &archive)
				require.NoError(t, err)
				d := model.DigestOf(archive.Bytes())
				archives[d] = archive.Bytes()
				return d.String()
			}
			offer := wire.Offer{Source: pack(c.source, "source"), Inputs: []wire.Input{{Job: "build", Name: "bin", Digest: pack(c.input, "input")}, {Image: true}}}
			w, err := workspace.NewManager(t.TempDir(), 1, os.RemoveAll, nil).Create(t.Context(), "l", "", false)
			require.NoError(t, err)
			err = New(Config{Disk: cmp.Or(c.disk, 1<<20)}).Fill(t.Context(), w, offer, func(_ context.Context, _ string, d model.Digest, file string) error {
				return os.WriteFile(file, archives[d], 0o600)
			})
			if c.failure != "" {
				require.ErrorContains(t, err, c.failure)
				return
			}
			require.NoError(t, err)
			require.FileExists(t, filepath.Join(w.Path(workspace.Job), c.input))
			text, err := os.ReadFile(filepath.Join(w.Path(workspace.Job), c.source))
			require.NoError(t, err)
			require.Equal(t, c.atSource, string(text))
		})
	}
}
