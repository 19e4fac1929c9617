-- An undo of Forgeyard 0.11.0 started the old version without the visitor that its probes had imitated. These functions
-- keep such a rollout from deciding how the release is probed later.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- Whether a release first went live in some environment with probes that do not imitate a visitor. The rollback of an
-- undo does not count. It is the only one that a person has requested without a summary.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.had_plain_probes(p_release bigint) RETURNS boolean LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM (SELECT DISTINCT ON (l.environment) l.progress ? 'visitor' OR l.revision ? 'visitor' AS visited
                   FROM forge.live_rollouts_of(p_release) l JOIN forge.rollouts r USING (environment, ordinal)
                  WHERE r.action <> 'rollback' OR r.request <> '' OR r.requested_by IN ('watch', 'follow')
                  ORDER BY l.environment, l.ordinal) earliest
     WHERE NOT visited);
END $$;
-- +goose StatementEnd

-- The visitor with which a release was last live in an environment, or NULL if it has had none there.
-- +goose StatementBegin
CREATE FUNCTION forge.last_visitor(p_environment text, p_release bigint) RETURNS jsonb LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT coalesce(r.progress->'visitor', r.revision->'visitor') FROM forge.live_rollouts_of(p_release) r
           WHERE r.environment = p_environment AND (r.progress ? 'visitor' OR r.revision ? 'visitor')
           ORDER BY r.ordinal DESC LIMIT 1);
END $$;
-- +goose StatementEnd
