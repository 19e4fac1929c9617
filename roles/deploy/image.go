// This file builds and reads bundles of daemon binaries, and reports which binary this node runs.

package deploy

import (
	"context"
	"io"
	"os"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/api"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/build"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

// BuildImage writes the bundle file of the daemon binary at path. sourceSHA may be empty.
func BuildImage(out io.Writer, path, sourceSHA string) (*Artifact, error) {
	return build.Image(out, path, sourceSHA)
}

// ReadImage verifies a file that BuildImage wrote, and returns its two parts: the bundle, and a reader for the daemon binary.
// A client uploads them separately. Both are nil if the file is not a daemon image. Errors have the code FY-DEPLOY-001.
func ReadImage(file io.ReaderAt) (artifact []byte, image *io.SectionReader, err error) {
	if artifact, image, err = bundle.ReadImageFile(file); err != nil {
		return nil, nil, api.ErrArtifact.Because("the bundle is invalid: %v", err).Hinted("build it again: forgeyard deploy build --image FILE")
	}
	return artifact, image, nil
}

// StoredImage returns the bundle for a daemon binary that is already in the artifact store, such as a file of a release.
func StoredImage(digest, origin string) ([]byte, error) {
	image := bundle.Digest(digest)
	return bundle.ForImage(image, origin, image.Hex(), "prebuilt")
}

// runningImage hashes this process's executable, even if its file has been replaced. It is "" when that fails.
func runningImage() bundle.Digest {
	f, err := os.Open("/proc/self/exe")
	if err != nil {
		return ""
	}
	defer f.Close()
	digest, _, err := bundle.Hash(f)
	if err != nil {
		return ""
	}
	return digest
}

// describeProcess fills in the fields of a node's report that a rolling deployment needs. The daemon
// hashes its executable only if it has a provider, which is the program that restarts it on a new binary.
func (s *System) describeProcess(ctx context.Context, r *model.Report) {
	if s.cfg.Settings.Provider == "" {
		return
	}
	r.Image = s.image()
	if err := s.cfg.Serving(ctx); err != nil {
		r.NotServing = err.Error()
	}
	r.Applied = s.cfg.Coordination.View().Index
}
