-- Deleting releases, and what the kept area of the artifact store must keep.

-- +goose Up

-- A release that was ever promoted stays as a deleted row: the channel's history names it, and its version
-- must not come back with other files. Any other release is removed.
ALTER TABLE forge.releases ADD COLUMN deleted_at timestamptz, ADD COLUMN deleted_by text;

-- The files of a deleted release that a publisher still has. The coordinator removes the files, and then the row.
CREATE TABLE forge.removals (
    project   text COLLATE "C" NOT NULL,
    version   text COLLATE "C" NOT NULL,
    publisher text COLLATE "C" NOT NULL,
    open      boolean NOT NULL DEFAULT true, -- false: the publisher refused
    detail    text NOT NULL DEFAULT '',
    PRIMARY KEY (project, version, publisher),
    FOREIGN KEY (project, version) REFERENCES forge.releases
);

-- release_needed says why a channel needs a release, or returns NULL. With p_rollback, being the target of a rollback counts.
-- +goose StatementBegin
CREATE FUNCTION forge.release_needed(p_project text, p_version text, p_rollback boolean) RETURNS text LANGUAGE sql STABLE AS $$
SELECT format(why, c.project || '/' || c.name) FROM forge.channels c, LATERAL (
    SELECT 1, 'it is the current release of %s' WHERE c.version = p_version
  UNION ALL
    SELECT 2, CASE p.state WHEN 'Published' THEN 'a webhook of %s has yet to announce it'
                           WHEN 'Failed' THEN 'a failed promotion may have left a pointer of %s at it'
                           ELSE 'it is being promoted to %s' END
      FROM forge.promotions p
     WHERE (p.project, p.channel, p.version) = (c.project, c.name, p_version)
       AND (p.state IN ('Pending', 'Approved', 'Promoting') OR EXISTS (
             SELECT FROM forge.publications x WHERE x.promotion_id = p.id
                AND (x.open OR p.state = 'Failed' AND p.seq > c.seq AND x.state IN ('Published', 'Unknown'))))
  UNION ALL
    SELECT 3, 'a rollback of %s would return to it' WHERE p_rollback AND p_version = (
      SELECT p.version FROM forge.promotions p JOIN forge.releases r USING (project, version)
       WHERE (p.project, p.channel) = (c.project, c.name) AND p.state = 'Published' AND p.version <> c.version AND r.deleted_at IS NULL
       ORDER BY p.seq DESC LIMIT 1)
  ) need (rank, why)
 WHERE c.project = p_project ORDER BY rank, c.name LIMIT 1
$$;
-- +goose StatementEnd

-- delete_release deletes a release and returns NULL, or returns why a channel needs it.
-- For a release that is deleted already, it reopens the removals that a publisher refused.
-- +goose StatementBegin
CREATE FUNCTION forge.delete_release(p_project text, p_version text, p_rollback boolean, p_by text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  deleted timestamptz;
  why text;
BEGIN
  -- A promotion that is being requested holds this row, so the next statements see it.
  SELECT deleted_at INTO deleted FROM forge.releases WHERE project = p_project AND version = p_version FOR UPDATE;
  IF NOT FOUND OR deleted IS NOT NULL THEN
    UPDATE forge.removals SET open = true WHERE project = p_project AND version = p_version;
    RETURN NULL;
  END IF;
  why := forge.release_needed(p_project, p_version, p_rollback);
  IF why IS NOT NULL THEN
    RETURN why;
  END IF;
  IF EXISTS (SELECT FROM forge.promotions WHERE project = p_project AND version = p_version) THEN
    UPDATE forge.releases SET deleted_at = coordination.clock(), deleted_by = p_by WHERE project = p_project AND version = p_version;
    INSERT INTO forge.removals (project, version, publisher)
    SELECT DISTINCT p.project, p.version, x.publisher FROM forge.promotions p JOIN forge.publications x ON x.promotion_id = p.id
     WHERE p.project = p_project AND p.version = p_version AND x.delivery = 'pointer';
  ELSE
    DELETE FROM forge.releases WHERE project = p_project AND version = p_version;
  END IF;
  INSERT INTO forge.outbox (kind, data) VALUES ('release.deleted', jsonb_build_object('subject', 'release/' || p_project || '/' || p_version));
  RETURN NULL;
END $$;
-- +goose StatementEnd

-- FY303: the release is deleted. The check is here because a daemon of the previous build does not know of deletion.
-- +goose StatementBegin
CREATE FUNCTION forge.promotions_release_exists() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  PERFORM FROM forge.releases WHERE project = NEW.project AND version = NEW.version AND deleted_at IS NULL FOR SHARE;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'release % % is deleted', NEW.project, NEW.version USING ERRCODE = 'FY303';
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER promotions_release_exists BEFORE INSERT ON forge.promotions FOR EACH ROW EXECUTE FUNCTION forge.promotions_release_exists();

-- kept_blobs lists the digests that the kept area must keep; garbage collection deletes all others there.
-- A migration that gives another table blobs in that area replaces this function, which older daemons then obey too.
-- It is PL/pgSQL because the tables of deployments are created by a later module.
-- +goose StatementBegin
CREATE FUNCTION forge.kept_blobs() RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN QUERY
  WITH live AS ( -- rank 1 is what runs, and rank 2 what a rollback returns to
    SELECT kind, max(seq) AS seq, rank() OVER (PARTITION BY kind ORDER BY max(seq) DESC) AS rank
      FROM forge.deploy_targets WHERE state = 'live' GROUP BY kind, coalesce(image, revision)),
  open AS (SELECT * FROM forge.deployments WHERE phase <> 'done')
  SELECT f->>'digest' FROM forge.releases r, jsonb_array_elements(r.files) f WHERE r.deleted_at IS NULL
  UNION ALL
  SELECT unnest(ARRAY[t.revision, t.image]) FROM forge.deploy_targets t
   WHERE t.state IN ('built', 'deploying', 'rolling') OR t.id IN (SELECT target_id FROM open) OR t.seq IN (SELECT seq FROM live WHERE rank <= 2)
      -- Some nodes may run what a deployment left when it failed.
      OR t.state = 'failed' AND t.seq > coalesce((SELECT max(l.seq) FROM live l WHERE l.kind = t.kind), 0)
  UNION ALL
  SELECT prior_revision FROM open
  UNION ALL
  SELECT s.previous FROM forge.rolling_steps s
   WHERE s.deployment_id IN (SELECT d.id FROM forge.deployments d JOIN forge.deploy_targets t ON t.id = d.target_id
                              WHERE t.seq >= coalesce((SELECT max(l.seq) FROM live l WHERE l.kind = 'image'), 0));
END $$;
-- +goose StatementEnd

CREATE TRIGGER removals_leader_columns BEFORE UPDATE OF detail OR DELETE ON forge.removals
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');
REVOKE ALL ON FUNCTION forge.delete_release(text, text, boolean, text) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION forge.delete_release(text, text, boolean, text) TO forgeyard_app;
GRANT SELECT, UPDATE (open, detail), DELETE ON forge.removals TO forgeyard_app;
