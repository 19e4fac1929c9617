// This file copies the artifacts of a run into the permanent part of the artifact store (the
// kept area), file by file, so that the release outlives the run.

package api

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/klauspost/compress/zstd"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/release/internal/imagefile"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// output is one artifact of a job: a tar in zstd of the file or directory at Path.
type output struct {
	Job, Name, Path string
	Digest          []byte
	Image           bool // if true, Digest identifies the image's index

	dir string // the folder in the release into which this output's files are copied
}

func (o output) String() string { return o.Job + "/" + o.Name }

func (a api) copyRun(ctx context.Context, run string, picks []model.Selection) (files []model.File, err error) {
	// Without this check, whoever may create releases could publish the artifacts of any run.
	if !access.CallerOf(ctx).May(access.RunRead) {
		return nil, model.ErrRun.Because("creating a release from a run also needs the permission %s", access.RunRead).Hinted("use a token that has it")
	}
	outputs, err := a.outputsOf(ctx, run)
	if err == nil && len(picks) > 0 {
		outputs, err = pick(outputs, picks)
	}
	if err != nil {
		return nil, err
	}
	err = a.storeAll(ctx, func(put putFile) (err error) {
		for _, o := range outputs {
			if files, err = a.copyOutput(ctx, o, files, put); err != nil {
				return fmt.Errorf("output %s: %w", o, err)
			}
		}
		return nil
	})
	return files, err
}

// outputsOf lists the outputs of a run, which must have succeeded. A skipped job does not count as a
// failure. If it was skipped because another job failed, that job already makes the run fail.
func (a api) outputsOf(ctx context.Context, run string) (outputs []output, err error) {
	if _, err := ulid.ParseStrict(run); err != nil {
		return nil, access.ErrNoRun.Because("no run %.64q", run)
	}
	var jobs []struct{ Name, State string }
	err = a.DB.Batch(ctx, func(b *pgx.Batch) {
		query.Rows(b, &jobs, pgx.RowToStructByPos[struct{ Name, State string }],
			`SELECT name, CASE WHEN state = 'skipped' OR state = 'failed' AND allow_failure THEN 'succeeded' ELSE state END AS result
			   FROM forge.jobs WHERE run_id = $1 ORDER BY state IN ('succeeded', 'skipped') OR state = 'failed' AND allow_failure, seq LIMIT 1`, run)
		query.Rows(b, &outputs, pgx.RowToStructByPos[output], `SELECT j.name, x.name, x.path, x.digest,
			j.outputs @> jsonb_build_array(jsonb_build_object('name', x.name, 'image', true))
			FROM forge.artifacts x JOIN forge.jobs j ON j.id = x.job_id JOIN forge.leases l ON l.id = x.lease_id
			WHERE x.run_id = $1 AND l.outcome = 'succeeded' ORDER BY j.seq, x.name`, run)
	})
	switch {
	case err != nil:
		return nil, err
	case len(jobs) == 0:
		return nil, access.ErrNoRun.Because("no run %s", run)
	case jobs[0].State != "succeeded":
		return nil, model.ErrRun.Because("run %s has not succeeded: job %s is %s", run, jobs[0].Name, jobs[0].State).Hinted("see: forgeyard run show %s", run)
	case len(outputs) == 0:
		return nil, model.ErrRun.Because("run %s has no outputs", run).Hinted("declare outputs in its jobs")
	}
	return outputs, nil
}

func pick(outputs []output, picks []model.Selection) (picked []output, err error) {
	for _, s := range picks {
		if s.Dir != "" {
			if err := model.CheckFileName(s.Dir); err != nil {
				return nil, err
			}
		}
		before := len(picked)
		var all []string
		for _, o := range outputs {
			all = append(all, o.String())
			if o.Name == s.Name && (s.Job == "" || s.Job == o.Job) {
				o.dir = s.Dir
				picked = append(picked, o)
			}
		}
		if len(picked) == before {
			return nil, model.ErrRun.Because("the run has no output %.200q", path.Join(s.Job, s.Name)).Hinted("it has: %.500s", strings.Join(all, ", "))
		}
	}
	return picked, nil
}

// copyOutput copies the files of one job output into a release, and appends them to files. An output
// that is a single file is added under its base name. For a directory, the files inside it are added.
func (a api) copyOutput(ctx context.Context, o output, files []model.File, put putFile) ([]model.File, error) {
	digest, err := artifactmodel.DigestFromBytes(o.Digest)
	if err != nil {
		return nil, err
	}
	body, _, err := a.Blobs.Get(ctx, digest)
	if err != nil {
		return nil, err
	}
	defer body.Close()
	if o.Image {
		layout, err := a.pushedLayout(ctx, o, body, put)
		return append(files, layout...), err
	}
	z, err := zstd.NewReader(body, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(imagefile.MaxWindow))
	if err != nil {
		return nil, err
	}
	defer z.Close()
	for archive, root := tar.NewReader(z), path.Clean(o.Path); ; {
		h, err := archive.Next()
		switch {
		case errors.Is(err, io.EOF):
			_, err = io.Copy(io.Discard, body) // Read to the end, because only then does the store verify the blob's digest.
			return files, err
		case err != nil:
			return nil, err
		case h.Typeflag == tar.TypeDir, h.Name != root && model.IsRepositoryData(strings.TrimPrefix(h.Name, root+"/")):
			continue
		case h.Typeflag != tar.TypeReg:
			return nil, model.ErrFiles.Because("%.200q in output %s is a link; a release holds only regular files", h.Name, o).
				Hinted("pack the directory into an archive in the job")
		case len(files) == model.MaxFiles:
			return nil, model.ErrFiles.Because("the run has more than %d files", model.MaxFiles).
				Hinted("pack them into an archive in the job, or pick some with --artifact")
		}
		f := model.File{Name: strings.TrimPrefix(h.Name, root+"/"), Mode: model.Regular}
		if h.Name == root {
			f.Name = path.Base(root)
		}
		if err := model.CheckFileName(f.Name); err != nil {
			return nil, err
		}
		if h.Mode&0o100 != 0 {
			f.Mode = model.Executable
		}
		blob, err := put(archive)
		if err != nil {
			return nil, err
		}
		f.Name, f.Digest, f.Size = path.Join(o.dir, f.Name), blob.Digest, blob.Size
		files = append(files, f)
	}
}
