// This file contains the SQL statements for job logs and for garbage collection.

package artifact

// leaseID is an SQL expression that converts $1 to a UUID. A malformed id becomes NULL, so it matches no lease instead of causing a database error.
const leaseID = `CASE WHEN $1 ~ '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN $1::text::uuid END`

const stateSQL = `
SELECT log_bytes, log_final, state = 'expired' FROM forge.leases WHERE id = ` + leaseID + ` AND agent_id = $2`

const readStateSQL = `
SELECT log_bytes, log_final, state = 'expired' FROM forge.leases WHERE id = ` + leaseID

// appendSQL appends a chunk to a log. The lock on the lease's row serialises appends: if two start at the same offset, the second finds that the log's end
// has moved.
const appendSQL = `
WITH l AS (
    UPDATE forge.leases SET log_bytes = log_bytes + $4
     WHERE id = ` + leaseID + ` AND agent_id = $2 AND log_bytes = $3 AND NOT log_final
    RETURNING id
), c AS (
    INSERT INTO forge.log_chunks (lease_id, start, length, digest) SELECT id, $3, $4, $5 FROM l RETURNING 1
)
SELECT EXISTS (SELECT FROM c)`

const finishSQL = `
UPDATE forge.leases SET log_final = true WHERE id = ` + leaseID + ` AND agent_id = $2 AND log_bytes >= $3 AND NOT log_final`

// chunksSQL selects the log chunk that contains the given offset, and those after it. The number 262144 is MaxChunk.
const chunksSQL = `
SELECT start, length, digest FROM forge.log_chunks
 WHERE lease_id = ` + leaseID + ` AND start > $2::bigint - 262144 AND start + length > $2
 ORDER BY start LIMIT $3`

// smallLogSQL reads a log that arrived together with its job's completion. Such a log has no
// chunks, and is stored entirely in the lease's column output_tail.
const smallLogSQL = `
SELECT output_tail FROM forge.leases WHERE id = ` + leaseID + ` AND log_final AND log_bytes > $2 AND log_bytes = length(output_tail)`

// markSQL lists the queries that read every reference to a blob. Each pages by primary key, and returns a
// cursor of two columns and the digest. Every new column that holds a digest needs an entry here, or its
// blobs are deleted as garbage. A test compares the list with the schema.
var markSQL = [...]string{
	`SELECT id, '', source FROM forge.runs WHERE source IS NOT NULL AND id > $1 AND $2 = '' ORDER BY id LIMIT $3`,
	`SELECT lease_id::text, name, digest FROM forge.artifacts
	  WHERE (lease_id, name) > (coalesce(nullif($1, ''), '00000000-0000-0000-0000-000000000000')::uuid, $2) ORDER BY lease_id, name LIMIT $3`,
	`SELECT lease_id::text, start::text, digest FROM forge.log_chunks
	  WHERE (lease_id, start) > (coalesce(nullif($1, ''), '00000000-0000-0000-0000-000000000000')::uuid, coalesce(nullif($2, ''), '-1')::bigint)
	  ORDER BY lease_id, start LIMIT $3`,
	`SELECT b.id::text, '', b.digest FROM forge.source_bases b WHERE b.id > coalesce(nullif($1, ''), '0')::bigint AND $2 = '' ORDER BY b.id LIMIT $3`,
	`SELECT b.id::text, '', b.listing FROM forge.source_bases b WHERE b.id > coalesce(nullif($1, ''), '0')::bigint AND $2 = '' ORDER BY b.id LIMIT $3`,
	`SELECT encode(whole, 'hex'), '', whole FROM forge.source_changes WHERE whole > decode($1, 'hex') AND $2 = '' ORDER BY whole LIMIT $3`,
}

// unreferencedSQL selects those of the given digests that no row references now.
const unreferencedSQL = `
SELECT d FROM unnest($1::bytea[]) d
 WHERE NOT EXISTS (SELECT FROM forge.runs WHERE source = d)
   AND NOT EXISTS (SELECT FROM forge.artifacts WHERE digest = d)
   AND NOT EXISTS (SELECT FROM forge.log_chunks WHERE digest = d)
   AND NOT EXISTS (SELECT FROM forge.source_bases WHERE digest = d)
   AND NOT EXISTS (SELECT FROM forge.source_bases WHERE listing = d)
   AND NOT EXISTS (SELECT FROM forge.source_changes WHERE whole = d)`
