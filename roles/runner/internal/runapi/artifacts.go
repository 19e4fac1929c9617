// This file has the HTTP handlers that upload sources, and list and download artifacts.

package runapi

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"
	"github.com/oklog/ulid/v2"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/gateway"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// MaxSource limits an uploaded source, in bytes of its stored form.
const MaxSource = 1 << 30

// archiveType is the media type of sources and outputs, which are tar archives in one zstd frame.
const archiveType = "application/x-tar+zstd"

// upload stores a source tree and checks its Content-Digest, if given. Sources are content-addressed,
// so a repeated upload gets the same answer and no idempotency key is needed.
func (a *API) upload(w http.ResponseWriter, r *http.Request) error {
	if a.cfg.Sources == nil {
		return ErrNoArtifactStore
	}
	want, err := contentDigest(r.Header.Get("Content-Digest"))
	if err != nil {
		return err
	}
	src, err := a.cfg.Sources.Put(r.Context(), http.MaxBytesReader(w, r.Body, MaxSource), want)
	if err != nil {
		return err
	}
	access.WriteJSON(w, http.StatusCreated, model.SourceDocument{
		APIVersion: apiVersion, Kind: "Source", Digest: src.Digest.String(), Size: src.Size, Entries: src.Contents.Entries, Bytes: src.Contents.Bytes,
	})
	return nil
}

// contentDigest returns the SHA-256 in a Content-Digest field (RFC 9530), or the zero digest if it has none. It ignores
// other algorithms.
func contentDigest(field string) (artifactmodel.Digest, error) {
	for part := range strings.SplitSeq(field, ",") {
		b64, ok := strings.CutPrefix(strings.TrimSpace(part), "sha-256=:")
		if !ok {
			continue
		}
		raw, err := base64.StdEncoding.DecodeString(strings.TrimSuffix(b64, ":"))
		if err != nil {
			return artifactmodel.Digest{}, access.ErrBadRequest.Because("Content-Digest: %v", err)
		}
		d, err := artifactmodel.DigestFromBytes(raw)
		if err != nil {
			return artifactmodel.Digest{}, access.ErrBadRequest.Because("Content-Digest: %v", err)
		}
		return d, nil
	}
	return artifactmodel.Digest{}, nil
}

func (a *API) artifacts(w http.ResponseWriter, r *http.Request) error {
	id := r.PathValue("id")
	if _, err := ulid.ParseStrict(id); err != nil {
		return access.ErrNoRun.Because("no run %.64q", id)
	}
	doc := model.ArtifactListDocument{APIVersion: apiVersion, Kind: "ArtifactList", Artifacts: []model.Artifact{}}
	var known bool
	err := a.cfg.Store.Batch(r.Context(), func(b *pgx.Batch) {
		b.Queue(`SELECT EXISTS (SELECT FROM forge.runs WHERE id = $1)`, id).QueryRow(func(row pgx.Row) error { return row.Scan(&known) })
		b.Queue(artifactsSQL, id, false).Query(func(rows pgx.Rows) error {
			for rows.Next() {
				_, x, err := scanArtifact(rows)
				if err != nil {
					return err
				}
				doc.Artifacts = append(doc.Artifacts, x)
			}
			return rows.Err()
		})
	})
	switch {
	case err != nil:
		return fmt.Errorf("list outputs of run %s: %w", id, err)
	case !known:
		return access.ErrNoRun.Because("no run %q", id)
	}
	access.WriteJSON(w, http.StatusOK, doc)
	return nil
}

const artifactSQL = `
SELECT x.digest, ` + gateway.IsImageSQL + ` FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id
  JOIN forge.artifacts x ON x.lease_id = l.id AND x.name = $3
 WHERE j.run_id = $1 AND j.name = $2 AND ` + gateway.KeptSQL

// readAhead is how many bytes of an artifact are read before the HTTP response starts. If a smaller
// artifact is damaged, the client gets an error response instead of an aborted connection.
const readAhead = 64 << 10

// download streams an artifact. If it proves damaged or unreadable, the connection is aborted so that
// the client cannot mistake a part for the whole.
func (a *API) download(w http.ResponseWriter, r *http.Request) error {
	id, job, what := r.PathValue("id"), r.PathValue("job"), r.PathValue("name")
	if _, err := ulid.ParseStrict(id); err != nil {
		return access.ErrNoRun.Because("no run %.64q", id)
	}
	if model.ValidateName("job", job) != nil || !model.ValidArtifactName(what) {
		return noArtifact(id, job, what)
	}
	if a.cfg.Blobs == nil {
		return ErrNoArtifactStore
	}
	var raw []byte
	var image bool
	err := a.cfg.Store.Batch(r.Context(), func(b *pgx.Batch) {
		b.Queue(artifactSQL, id, job, what).QueryRow(func(row pgx.Row) error { return row.Scan(&raw, &image) })
	})
	if errors.Is(err, pgx.ErrNoRows) {
		return noArtifact(id, job, what)
	}
	if err != nil {
		return fmt.Errorf("read an output of run %s: %w", id, err)
	}
	d, err := artifactmodel.DigestFromBytes(raw)
	if err != nil {
		return fmt.Errorf("read an output of run %s: %w", id, err)
	}
	if image {
		return a.downloadImage(w, r, what, d)
	}
	blob, size, err := a.cfg.Blobs.Get(r.Context(), d)
	if err != nil {
		return err
	}
	defer blob.Close()
	first, err := io.ReadAll(io.LimitReader(blob, readAhead))
	if err != nil {
		return err
	}
	h := w.Header()
	h.Set("Content-Type", archiveType)
	h.Set("Content-Length", strconv.FormatInt(size, 10))
	h.Set("Content-Digest", "sha-256=:"+base64.StdEncoding.EncodeToString(d.Bytes())+":")
	h.Set("Content-Disposition", `attachment; filename="`+what+`.tar.zst"`)
	h.Set("Cache-Control", "no-store")
	if err := copyHeld(w, io.MultiReader(bytes.NewReader(first), blob)); err != nil {
		a.cfg.Logger.Warn("a download was aborted", "run", id, "job", job, "artifact", what, "err", err)
		return access.Abort(err)
	}
	return nil
}

// noArtifact returns the error for an artifact that a job has not produced.
func noArtifact(run, job, what string) error {
	return access.ErrNotFound.Hinted("list the run's artifacts: forgeyard run artifacts %s", run).
		Because("job %.140q of run %s has no artifact %.140q", job, run, what)
}

// copyHeld copies r to w, but writes the last chunk only after r has verified the content's digest. A damaged
// artifact thus results in a truncated response. If all Content-Length bytes were sent, the client would accept it.
func copyHeld(w io.Writer, r io.Reader) error {
	buf, held := make([]byte, 64<<10), make([]byte, 0, 64<<10)
	for {
		n, err := r.Read(buf)
		if n > 0 {
			if len(held) > 0 {
				if _, err := w.Write(held); err != nil {
					return err
				}
			}
			held = append(held[:0], buf[:n]...)
		}
		switch {
		case errors.Is(err, io.EOF):
			_, err := w.Write(held)
			return err
		case err != nil:
			return err
		}
	}
}
