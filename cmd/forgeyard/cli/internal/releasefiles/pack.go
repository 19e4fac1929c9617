// This file prepares image layers for upload. It reuses the fleet's stored copy of a layer if there is one, and otherwise compresses the layer.

package releasefiles

import (
	"bufio"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/klauspost/compress/gzip"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// Pack compresses the image's layers and finalizes Files. It uploads each layer while compressing it.
func (s *Shipment) Pack(ctx context.Context) error {
	if s.platforms != nil {
		if err := s.packImage(ctx); err != nil {
			if ctx.Err() != nil {
				return ctx.Err()
			}
			return imageError(err)
		}
	}
	return model.CheckFiles(Entries(s.Files))
}

func (s *Shipment) packImage(ctx context.Context) (err error) {
	s.To.Meter.expect(0)
	defer s.To.Meter.erase()
	defer s.To.endStreams()
	// Rewrite the manifest, because some hosts' runtimes cannot read Docker's manifests or every kind of index.
	rewrite := s.pushedBy != "" || len(s.platforms) > 1
	chosen := map[model.Layer]model.Layer{}
	for _, p := range s.platforms {
		for i, given := range p.Layers {
			if _, repeated := chosen[given]; !repeated {
				if chosen[given], err = s.chooseLayer(ctx, given); err != nil {
					return err
				}
			}
			p.Layers[i], rewrite = chosen[given], rewrite || chosen[given] != given
		}
	}
	if !rewrite {
		return nil
	}
	entries, err := s.platforms.Layout(s.spool.put)
	layout := s.spool.files(entries)
	for i, f := range layout {
		if given := withDigest(s.Files, f.Digest); f.content == nil {
			layout[i].path, layout[i].content = given.path, given.content
		}
	}
	s.setImage(layout)
	return err
}

// withDigest returns the file with the given digest, or the zero File if there is none.
func withDigest(files []File, d artifact.Digest) File {
	if i := slices.IndexFunc(files, func(f File) bool { return f.Digest == d }); i >= 0 {
		return files[i]
	}
	return File{}
}

func (s *Shipment) chooseLayer(ctx context.Context, given model.Layer) (model.Layer, error) {
	stored, known := s.To.layerWith(given.DiffID)
	switch compressed := given.Digest != given.DiffID; {
	// Use the layer as Docker compressed it. Docker skips a layer only if the registry has that exact
	// digest, so it would otherwise compress the layer again at every push.
	case compressed && s.pushedBy == Docker:
		return given, nil
	case compressed && (!known || s.To.has(given.Digest)):
		return given, nil
	case known:
		return stored, nil
	case s.To.has(given.Digest): // An older version of `forgeyard ship` has already uploaded the layer unchanged.
		return given, nil
	}
	return s.compress(ctx, withDigest(s.Files, given.Digest))
}

func (s *Shipment) compress(ctx context.Context, f File) (model.Layer, error) {
	upload := s.To.stream(ctx)
	packed, err := s.spool.write(func(w io.Writer) error {
		return f.withContent(func(content io.ReaderAt) error {
			out, sum := bufio.NewWriterSize(io.MultiWriter(w, upload), 256<<10), sha256.New()
			z := gzip.NewWriter(out)
			_, err := io.Copy(io.MultiWriter(z, sum), interruptible{ctx, io.NewSectionReader(content, 0, f.Size)})
			if err == nil && artifact.Digest(sum.Sum(nil)) != f.Digest {
				err = fmt.Errorf("the OCI image layout is damaged: %s does not match its digest", cmp.Or(f.path, f.Name))
			}
			return errors.Join(err, z.Close(), out.Flush())
		})
	})
	if err == nil {
		err = upload.Close()
	}
	return model.Layer{DiffID: f.Digest, Digest: packed.Digest, Size: packed.Size, MediaType: v1.MediaTypeImageLayerGzip}, err
}

// interruptible is a reader that fails once its context is canceled.
type interruptible struct {
	ctx  context.Context
	from io.Reader
}

func (r interruptible) Read(p []byte) (int, error) {
	if err := r.ctx.Err(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}
