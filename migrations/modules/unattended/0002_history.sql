-- Indexes and functions with which everyday work and cleaning do not read a fleet's whole history. The functions return what
-- they returned before, so older daemons gain too.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE INDEX releases_age ON forge.releases (created_at) WHERE deleted_at IS NULL;
CREATE INDEX removals_open ON forge.removals (publisher, project, version) WHERE open;

-- A collection reads the releases once, in pages. For each later check it sets forgeyard.releases_since, which leaves them out.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.released_blobs() RETURNS SETOF text LANGUAGE plpgsql STABLE AS $$
DECLARE
  since timestamptz := coalesce(nullif(current_setting('forgeyard.releases_since', true), ''), '-infinity');
BEGIN
  RETURN QUERY
  WITH live AS ( -- rank 1 is what runs, and rank 2 what a rollback returns to
    SELECT kind, max(seq) AS seq, rank() OVER (PARTITION BY kind ORDER BY max(seq) DESC) AS rank
      FROM forge.deploy_targets WHERE state = 'live' GROUP BY kind, coalesce(image, revision)),
  open AS (SELECT * FROM forge.deployments WHERE phase <> 'done')
  SELECT f->>'digest' FROM forge.releases r, jsonb_array_elements(r.files) f WHERE r.deleted_at IS NULL AND r.created_at >= since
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

-- The next two have no join, so that the planner walks back from the newest decision and stops at the first match.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.last_served(p_environment text) RETURNS text LANGUAGE plpgsql STABLE SET enable_sort = off SET jit = off AS $$
BEGIN
  RETURN (SELECT r.id FROM forge.rollouts r
           WHERE r.environment = p_environment AND r.number IS NOT NULL AND r.action <> 'stop'
             AND r.ordinal > (SELECT since FROM forge.environments WHERE name = p_environment) ORDER BY r.number DESC LIMIT 1);
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.rollback_target_from(p_live text) RETURNS text LANGUAGE plpgsql STABLE SET enable_sort = off SET jit = off AS $$
DECLARE
  live record;
BEGIN
  SELECT r.environment, r.revision->>'id' AS revision, (SELECT since FROM forge.environments WHERE name = r.environment) AS since
    INTO live FROM forge.rollouts r WHERE r.id = p_live;
  RETURN (SELECT r.id FROM forge.rollouts r
           WHERE r.environment = live.environment AND r.number IS NOT NULL AND r.ordinal > live.since AND r.action <> 'stop'
             AND r.revision->>'id' IS DISTINCT FROM live.revision
             AND NOT EXISTS (SELECT FROM forge.rollouts undo WHERE undo.environment = r.environment AND undo.number > r.number AND undo.undoes IS NOT NULL
                                AND (SELECT bad.revision->>'id' FROM forge.rollouts bad WHERE bad.id = undo.undoes) = r.revision->>'id' OFFSET 0)
           ORDER BY r.number DESC LIMIT 1);
END $$;
-- +goose StatementEnd

-- The release that a rollback of a channel returns to while p_current is its release.
-- +goose StatementBegin
CREATE FUNCTION forge.channel_rollback_target(p_project text, p_channel text, p_current text) RETURNS text
LANGUAGE plpgsql STABLE SET enable_sort = off SET jit = off AS $$
BEGIN
  RETURN (SELECT p.version FROM forge.promotions p
           WHERE (p.project, p.channel) = (p_project, p_channel) AND p.state = 'Published' AND p.version <> p_current
             AND (SELECT r.deleted_at IS NULL FROM forge.releases r WHERE (r.project, r.version) = (p.project, p.version))
           ORDER BY p.seq DESC LIMIT 1);
END $$;
-- +goose StatementEnd

-- A prune calls this for each release. It is PL/pgSQL because an SQL function is planned again at each call. OFFSET 0 makes the
-- planner find the few rollouts and promotions of the version first.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.release_needed(p_project text, p_version text, p_rollback boolean) RETURNS text
LANGUAGE plpgsql STABLE SET plan_cache_mode = force_generic_plan AS $$
BEGIN
  RETURN coalesce(
    (SELECT format(CASE WHEN r.id = e.live THEN 'environment %s runs it' WHEN r.finished_at IS NULL THEN 'it is being deployed to %s'
                        WHEN r.id = forge.last_served(e.name) THEN 'environment %s is stopped, and would start it again'
                        ELSE 'a rollback of environment %s would return to it' END, e.name)
       FROM forge.environments e, LATERAL (SELECT * FROM forge.rollouts WHERE (environment, version) = (e.name, p_version) OFFSET 0) r
      WHERE e.name >= p_project || '/' AND e.name < p_project || '0' AND NOT e.deleted
        AND (r.id = e.live OR r.finished_at IS NULL
             OR p_rollback AND r.id = ANY (forge.return_targets(e.name)) AND forge.same_release(r.project, r.version, r.release_ordinal, r.revision))
      ORDER BY r.id = e.live DESC LIMIT 1),
    (SELECT format(why, c.project || '/' || c.name) FROM forge.channels c, LATERAL (
         SELECT 1, 'it is the current release of %s' WHERE c.version = p_version
       UNION ALL
         SELECT 2, CASE p.state WHEN 'Published' THEN 'a webhook of %s has yet to announce it'
                                WHEN 'Failed' THEN 'a failed promotion may have left a pointer of %s at it'
                                ELSE 'it is being promoted to %s' END
           FROM (SELECT * FROM forge.promotions WHERE (project, version) = (p_project, p_version) OFFSET 0) p
          WHERE p.channel = c.name AND (p.state IN ('Pending', 'Approved', 'Promoting') OR EXISTS (
                  SELECT FROM forge.publications x WHERE x.promotion_id = p.id
                     AND (x.open OR p.state = 'Failed' AND p.seq > c.seq AND x.state IN ('Published', 'Unknown'))))
       UNION ALL
         SELECT 3, 'a rollback of %s would return to it' WHERE p_rollback AND p_version = forge.channel_rollback_target(c.project, c.name, c.version)
       ) need (rank, why)
      WHERE c.project = p_project ORDER BY rank, c.name LIMIT 1));
END $$;
-- +goose StatementEnd
