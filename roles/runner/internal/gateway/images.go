// This file decides which image blobs a lease may use, and protects them from garbage collection.
//
// A lease may use a blob once it has a reservation for it. It gets one by uploading the blob, or by claiming a blob of an image that its job may read.
// So knowing a digest alone gives no access, and garbage collection keeps every blob that a job was told it need not send.

package gateway

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// ownJobSQL selects the job of lease $1, provided that the lease is active and held by agent $2.
const ownJobSQL = `
WITH own AS (
  SELECT j.run_id, j.needs, j.outputs, coalesce(j.env->>'=cache-scope', '') AS scope, coalesce(j.env->>'=cache-fallback', '') AS fallback
    FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id WHERE l.id = $1::text::uuid AND l.agent_id = $2 AND l.state = 'active')`

// claimableSQL adds a subquery to ownJobSQL. It returns the size of blob $3 if the job may reuse that blob instead of uploading
// it. A job may reuse the blobs of images that its dependencies produced, and of images in the cache scopes that it may read.
const claimableSQL = ownJobSQL + `, claimable AS (
  SELECT b.size, own.scope FROM own, forge.image_blobs b
   WHERE b.digest = $3 AND b.image IS NOT NULL AND b.scope <> '' AND b.scope IN (own.scope, own.fallback) AND forge.image_blob_needed(b)
  UNION ALL
  SELECT b.size, own.scope FROM own JOIN forge.jobs j ON j.run_id = own.run_id AND j.name = ANY (own.needs)
    JOIN forge.leases l ON l.job_id = j.id JOIN forge.artifacts x ON x.lease_id = l.id JOIN forge.image_blobs b ON b.image = x.digest
   WHERE b.digest = $3 AND ` + IsImageSQL + ` AND ` + KeptSQL + `
  LIMIT 1)`

// IsImageSQL is an SQL condition that is true if artifact x of job j is an image. The digest alone cannot tell, because an
// ordinary output may have the same bytes as an image.
const IsImageSQL = `j.outputs @> jsonb_build_array(jsonb_build_object('name', x.name, 'image', true))`

const (
	reserveInsert = ` INSERT INTO forge.image_blobs (lease_id, output, digest, size, scope) SELECT $1::text::uuid, '', $3, `
	claimBlobSQL  = claimableSQL + `, made AS (` + reserveInsert + `size, scope FROM claimable ON CONFLICT DO NOTHING) SELECT EXISTS (SELECT FROM claimable)`
	reserveSQL    = ownJobSQL + `, made AS (` + reserveInsert + `$4, scope FROM own ON CONFLICT DO NOTHING) SELECT EXISTS (SELECT FROM own)`
	reservedSQL   = ownJobSQL + ` SELECT EXISTS (SELECT FROM own, forge.image_blobs b WHERE (b.lease_id, b.output, b.digest) = ($1::text::uuid, '', $3))`
	pushesSQL     = ownJobSQL + ` SELECT EXISTS (SELECT FROM own WHERE outputs @> '[{"image": true}]')`
)

const confirmClaimSQL = claimableSQL + ` SELECT EXISTS (SELECT FROM claimable WHERE size = $4)`

// keepImageSQL stores a job's image output, and records that the image with digest $5 consists of the blobs $7. It does nothing
// unless the lease has reserved all those blobs. For an image that is already recorded, $7 must also equal the recorded list.
// Without that check, a job could gain access to another image's blobs by uploading a copy of that image's index.
const keepImageSQL = `
WITH reserved AS (
  SELECT digest, size, scope FROM forge.image_blobs WHERE lease_id = $1::text::uuid AND output = '' AND digest = ANY ($7)), l AS (
  SELECT l.id, l.job_id, j.run_id FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id
   WHERE l.id = $1::text::uuid AND l.agent_id = $2 AND l.state = 'active' AND (SELECT count(*) FROM reserved) = cardinality($7)
     AND (SELECT coalesce(array_agg(DISTINCT digest ORDER BY digest) = $7, true) FROM forge.image_blobs WHERE image = $5) FOR SHARE OF l), made AS (
  INSERT INTO forge.artifacts (lease_id, name, run_id, job_id, path, digest, size) SELECT l.id, $3, l.run_id, l.job_id, $4, $5, $6 FROM l
  ON CONFLICT (lease_id, name) DO NOTHING RETURNING lease_id), blobs AS (
  INSERT INTO forge.image_blobs (lease_id, output, digest, size, scope, image) SELECT made.lease_id, $3, r.digest, r.size, r.scope, $5 FROM made, reserved r)
SELECT EXISTS (SELECT FROM made) OR EXISTS (SELECT FROM forge.artifacts x, l WHERE x.lease_id = l.id AND x.name = $3 AND x.digest = $5)`

// imageBlob validates the lease and the digest in a request for an image's blob.
func (t *Transfers) imageBlob(lease, digest string) (artifactmodel.Digest, error) {
	d, err := artifactmodel.ParseDigest(digest)
	if err != nil || !validLease(lease) || t.cfg.Images == nil {
		return d, ErrTransferDenied.Because("no such lease or digest")
	}
	return d, nil
}

// claimBlob reserves an already stored blob for the lease, so that the job need not upload it, and replies with its size.
func (t *Transfers) claimBlob(ctx context.Context, agent string, f wire.Fetch, s wire.TransferStream) error {
	d, err := t.imageBlob(f.Lease, f.Digest)
	if err != nil {
		return err
	}
	var b artifact.Blob
	err = t.allowed(ctx, claimBlobSQL, f.Lease, agent, d.String())
	if err == nil {
		b, err = t.verified.stat(ctx, t.cfg.Images, d)
	}
	// The blob is now reserved, but it could have been garbage-collected just before. Rule that out by checking that
	// an earlier image still refers to it. The blob's stored size must also match the size recorded in that image.
	if err == nil {
		err = t.allowed(ctx, confirmClaimSQL, f.Lease, agent, d.String(), b.Size)
	}
	switch {
	case errors.Is(err, ErrTransferDenied), errors.Is(err, artifact.ErrMissing), errors.Is(err, artifact.ErrCorrupt), errors.Is(err, syscall.EIO):
		return sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{Absent: true}}) // Reply that the blob is not stored, so that the job uploads it.
	case err != nil:
		return err
	}
	return sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{Size: b.Size}})
}

// fetchBlob sends an image blob to an agent, provided that the blob is reserved for the agent's lease.
func (t *Transfers) fetchBlob(ctx context.Context, agent string, f wire.Fetch, s wire.TransferStream) error {
	d, err := t.imageBlob(f.Lease, f.Digest)
	if err == nil {
		err = t.allowed(ctx, reservedSQL, f.Lease, agent, d.String())
	}
	if err != nil {
		return err
	}
	return t.send(ctx, t.cfg.Images, d, f.Offset, s)
}

// storeBlob stores an image blob that a job has pushed, and then records a reference that protects it from
// garbage collection. The blob is safe between the two steps, because recent blobs are never collected.
func (t *Transfers) storeBlob(ctx context.Context, agent string, o wire.Store, s wire.TransferStream) error {
	d, err := t.imageBlob(o.Lease, o.Digest)
	if err != nil {
		return err
	}
	if o.Size < 0 || o.Size > MaxStored {
		return artifact.ErrTooLarge.Because("a layer has %d bytes; the limit is %d", o.Size, int64(MaxStored))
	}
	if err := t.allowed(ctx, pushesSQL, o.Lease, agent); err != nil {
		return err
	}
	// Uploads are resumed by name, so clear the name. Otherwise this image upload could resume the upload
	// of a job's output, which belongs in a different store.
	o.Name = ""
	b, err := t.receive(ctx, t.cfg.Images, d, o, s)
	if err == nil {
		t.verified.add(b)
		err = t.allowed(ctx, reserveSQL, o.Lease, agent, d.String(), b.Size)
	}
	if err != nil {
		return err
	}
	return sendWithTimeout(ctx, s, wire.Frame{Done: &wire.Done{}})
}

// keepImage records a job's image output in the database, after the image's index has been stored.
func (t *Transfers) keepImage(ctx context.Context, agent string, o wire.Store, index artifact.Blob) error {
	slices.Sort(*o.Blobs)
	if len(*o.Blobs) > model.MaxImageBlobs {
		return artifact.ErrTooLarge.Because("the image has %d blobs; the limit is %d", len(*o.Blobs), model.MaxImageBlobs)
	}
	for _, digest := range *o.Blobs {
		if _, err := t.imageBlob(o.Lease, digest); err != nil {
			return err
		}
	}
	return t.allowed(ctx, keepImageSQL, o.Lease, agent, o.Name, o.Path, index.Digest.Bytes(), index.Size, *o.Blobs)
}

// ImageBlob is one blob of a stored container image: a manifest, a configuration or a layer.
type ImageBlob struct {
	Digest string
	Size   int64
}

// ImageBlobs lists the blobs of a container image, given the digest of the job output that represents it.
func ImageBlobs(ctx context.Context, db Database, image artifactmodel.Digest) (blobs []ImageBlob, err error) {
	err = db.Batch(ctx, func(b *pgx.Batch) {
		query.Structs(b, &blobs, `SELECT DISTINCT digest, size FROM forge.image_blobs WHERE image = $1 ORDER BY digest`, image.Bytes())
	})
	if err != nil {
		return nil, fmt.Errorf("list the blobs of an image: %w", err)
	}
	return blobs, nil
}
