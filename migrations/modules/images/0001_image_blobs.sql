-- The blobs of the images that jobs push. They lie in the kept area, so that a release can name them without a copy.

-- +goose Up

-- A row with an image says that the blob is part of it. An image is named by the digest of its output, so a rerun that
-- reuses the output keeps the blobs too. A row without an image reserves the blob for a lease that is still pushing.
CREATE TABLE forge.image_blobs (
    lease_id uuid NOT NULL,              -- no foreign key, because a reused image outlives its lease
    output   text COLLATE "C" NOT NULL,  -- '' without an image
    digest   text COLLATE "C" NOT NULL CHECK (digest ~ '^sha256:[0-9a-f]{64}$'),
    size     bigint NOT NULL CHECK (size >= 0),
    scope    text NOT NULL,              -- the job's cache scope, which decides who may use the blob without having it
    image    bytea CHECK (length(image) = 32),
    PRIMARY KEY (lease_id, output, digest),
    CHECK ((image IS NULL) = (output = ''))
);
CREATE INDEX image_blobs_digest ON forge.image_blobs (digest, scope);
CREATE INDEX image_blobs_image ON forge.image_blobs (image) WHERE image IS NOT NULL;

-- image_blob_needed says whether a row still counts. Garbage collection deletes the rows that do not.
CREATE FUNCTION forge.image_blob_needed(b forge.image_blobs) RETURNS boolean LANGUAGE sql STABLE
RETURN CASE WHEN b.image IS NULL THEN EXISTS (SELECT FROM forge.leases l WHERE l.id = b.lease_id AND l.state = 'active')
            ELSE EXISTS (SELECT FROM forge.artifacts x WHERE x.digest = b.image) END;

-- Older daemons call kept_blobs too, so their collections spare these blobs.
ALTER FUNCTION forge.kept_blobs() RENAME TO released_blobs;
CREATE FUNCTION forge.kept_blobs() RETURNS SETOF text LANGUAGE sql STABLE
BEGIN ATOMIC SELECT forge.released_blobs() UNION ALL SELECT b.digest FROM forge.image_blobs b WHERE forge.image_blob_needed(b); END;

GRANT SELECT, INSERT, DELETE ON forge.image_blobs TO forgeyard_app;
