-- A release stays while a kept snapshot was taken under it, because a later version may be unable to read those files.

-- +goose Up

-- As before, with the last reason added.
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
      WHERE c.project = p_project ORDER BY rank, c.name LIMIT 1),
    (SELECT format('a restore of a snapshot of environment %s may need it', e.name) FROM forge.environments e
      WHERE p_rollback AND e.name >= p_project || '/' AND e.name < p_project || '0' AND NOT e.deleted
        AND e.settings->'backup'->>'repository' = e.last_backup->>'repository'
        AND e.snapshots @> jsonb_build_array(jsonb_build_object('version', p_version)) LIMIT 1));
END $$;
-- +goose StatementEnd
