-- The digest of each image that a release names by a tag. A daemon writes it only once feature version 11 is active.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE TABLE forge.release_digests (
    release_ordinal bigint NOT NULL REFERENCES forge.releases (ordinal) ON DELETE CASCADE,
    image           text COLLATE "C" NOT NULL, -- A release may have several service files, each with its own image.
    digest          text NOT NULL,
    PRIMARY KEY (release_ordinal, image)
);
CREATE TRIGGER release_digests_leader_rows BEFORE INSERT ON forge.release_digests
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT SELECT, INSERT ON forge.release_digests TO forgeyard_app;

-- The stored rollouts with which a release has gone live, in any environment.
CREATE FUNCTION forge.live_rollouts_of(p_release bigint) RETURNS TABLE (environment text, ordinal bigint, revision jsonb, progress jsonb)
LANGUAGE sql STABLE AS 'SELECT r.environment, r.ordinal, r.revision, r.progress
  FROM forge.releases x JOIN forge.environments e ON starts_with(e.name, x.project || ''/''),
       LATERAL (SELECT * FROM forge.rollouts WHERE (environment, version) = (e.name, x.version) OFFSET 0) r
 WHERE x.ordinal = p_release AND r.release_ordinal = p_release AND r.state = ''live''';

-- The digest that an environment must run for a release's image, or NULL if the tag has not been resolved yet.
-- Up to Forgeyard 0.10.0 each rollout resolved the tag again, so an environment's own history takes precedence.
-- The hosts' reports come last. They matter if a restore of the database has lost the other records.
-- +goose StatementBegin
CREATE FUNCTION forge.bound_digest(p_environment text, p_release bigint, p_image text) RETURNS text LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT digest FROM (
      SELECT CASE WHEN r.environment = p_environment THEN 1 ELSE 3 END, r.ordinal, coalesce(r.progress->>'image_digest', r.revision->>'image_digest')
        FROM forge.live_rollouts_of(p_release) r WHERE r.revision->'service'->>'image' = p_image
    UNION ALL
      SELECT 2, 0, digest FROM forge.release_digests WHERE (release_ordinal, image) = (p_release, p_image)
    UNION ALL
      SELECT CASE WHEN e.name = p_environment THEN 4 ELSE 5 END, 0, split_part(s.report->>'serving_image', '@', 2)
        FROM forge.releases x JOIN forge.environments e ON starts_with(e.name, x.project || '/')
        JOIN forge.host_reports s ON s.environment = e.name JOIN forge.hosts h ON h.name = s.host
       WHERE x.ordinal = p_release AND to_jsonb(h.labels) @> (e.settings->'hosts')
         AND s.report->>'version' = x.version AND starts_with(s.report->>'serving_image', p_image || '@')
    ) known (precedence, ordinal, digest)
   WHERE digest ~ '^sha(256|512):[0-9a-f]{64,128}$' ORDER BY precedence, ordinal DESC, digest LIMIT 1);
END $$;
-- +goose StatementEnd

-- FY620: a rollout in another environment has just bound the release to a different digest.
-- +goose StatementBegin
CREATE FUNCTION forge.bind_digest(p_rollout text, p_digest text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  own record;
BEGIN
  SELECT r.environment, r.release_ordinal, r.revision->'service'->>'image' AS image INTO own
    FROM forge.rollouts r JOIN forge.releases x ON x.ordinal = r.release_ordinal WHERE r.id = p_rollout;
  IF NOT FOUND THEN
    RETURN;
  END IF;
  INSERT INTO forge.release_digests VALUES (own.release_ordinal, own.image, p_digest) ON CONFLICT DO NOTHING;
  IF forge.bound_digest(own.environment, own.release_ordinal, own.image) <> p_digest THEN
    RAISE EXCEPTION 'another rollout has just resolved % to a different digest', own.image USING ERRCODE = 'FY620';
  END IF;
END $$;
-- +goose StatementEnd

-- Whether a release has gone live with probes that do not imitate a visitor, as all did up to Forgeyard 0.10.0.
-- +goose StatementBegin
CREATE FUNCTION forge.had_plain_probes(p_release bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (SELECT FROM forge.live_rollouts_of(p_release) r WHERE NOT r.progress ? 'visitor' AND NOT r.revision ? 'visitor');
END $$;
-- +goose StatementEnd
