-- The commit and the image of a release that forgeyard ship has created.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.releases
    ADD COLUMN commit jsonb, -- roles/release/model.Commit, as the client has stated it
    ADD COLUMN image  jsonb; -- roles/release/model.Image, as a daemon has verified it
CREATE INDEX releases_recent ON forge.releases (project, ordinal) WHERE deleted_at IS NULL;
CREATE INDEX rollouts_of_commit ON forge.rollouts (environment, commit) WHERE commit IS NOT NULL;

CREATE OR REPLACE FUNCTION forge.release_commit(p_project text, p_version text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT coalesce(b.commit, r.commit->>'id') FROM forge.releases r LEFT JOIN forge.builds b ON b.run_id = r.run_id
         WHERE (r.project, r.version) = (p_project, p_version) LIMIT 1);

-- The writers of notifications know only the commits of builds. This trigger adds the commit of a shipped version.
-- +goose StatementBegin
CREATE FUNCTION forge.add_shipped_commit() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.message := NEW.message || coalesce((
    SELECT jsonb_strip_nulls(jsonb_build_object('commit', r.commit->'id', 'title', r.commit->'title', 'author', r.commit->'author'))
      FROM forge.releases r WHERE r.project = NEW.message->>'project' AND r.version = NEW.message->>'version'), '{}');
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER add_shipped_commit BEFORE INSERT ON forge.notifications
    FOR EACH ROW WHEN (NEW.message ? 'version' AND NOT NEW.message ? 'commit') EXECUTE FUNCTION forge.add_shipped_commit();

-- hold_releases prevents the deletion of releases until the transaction ends, and reports whether it holds all of them.
-- It waits for no lock, so it cannot deadlock with pruning.
CREATE FUNCTION forge.hold_releases(p_ordinals bigint[]) RETURNS boolean LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
RETURN coalesce(p_ordinals, '{}') <@ ARRAY(SELECT ordinal FROM forge.releases WHERE ordinal = ANY (p_ordinals) AND deleted_at IS NULL FOR SHARE SKIP LOCKED);
REVOKE ALL ON FUNCTION forge.hold_releases FROM PUBLIC;
GRANT EXECUTE ON FUNCTION forge.hold_releases TO forgeyard_app;
