// This file reads the files of an archive one after another, and writes them to the artifact store concurrently.

package api

import (
	"bytes"
	"context"
	"errors"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/parallel"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// bufferedBelow is the size in bytes below which a file is held in memory and stored in the background.
const bufferedBelow = 1 << 20

// putFile stores what r yields, and returns it as a regular file without a name.
type putFile = func(r io.Reader) (model.File, error)

// storeAll stores a batch of files concurrently. It calls "produce" with a function for submitting
// each file, and returns once all submitted files are stored.
func (a api) storeAll(ctx context.Context, produce func(putFile) error) error {
	background := parallel.NewGroup(ctx, parallel.Requests)
	begun := map[artifactmodel.Digest]bool{}
	return background.Wait(produce(func(r io.Reader) (model.File, error) {
		var start bytes.Buffer
		switch _, err := io.CopyN(&start, r, bufferedBelow); {
		case err == nil:
			blob, err := a.Files.Put(ctx, io.MultiReader(&start, r), artifact.Want{Limit: model.MaxFileSize})
			return model.File{Digest: blob.Digest, Size: blob.Size, Mode: model.Regular}, err
		case !errors.Is(err, io.EOF):
			return model.File{}, err
		}
		f := model.File{Digest: artifactmodel.DigestOf(start.Bytes()), Size: int64(start.Len()), Mode: model.Regular}
		if begun[f.Digest] {
			return f, nil
		}
		begun[f.Digest] = true
		return f, background.Go(func(ctx context.Context) error {
			_, err := a.Files.Put(ctx, &start, artifact.Want{Digest: f.Digest})
			return err
		})
	}))
}
