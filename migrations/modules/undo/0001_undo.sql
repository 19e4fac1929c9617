-- The records of `forgeyard env undo`. A daemon writes them only once feature version 11 is active.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.environments
    ADD COLUMN undo jsonb,   -- NULL unless an undo has begun and has not finished
    ADD COLUMN undone jsonb; -- for each version that an undo has taken back, the ordinal of the newest rollout at that time
GRANT UPDATE (undo, undone) ON forge.environments TO forgeyard_app;

-- Whether an undo has taken a version back, and nobody has made it live again since.
CREATE FUNCTION forge.is_undone(p_environment text, p_version text) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (
  SELECT FROM forge.environments e
   WHERE e.name = p_environment AND (e.undone->>p_version)::bigint > e.since AND NOT EXISTS (
           SELECT FROM forge.rollouts r
            WHERE (r.environment, r.version, r.state) = (e.name, p_version, 'live') AND r.ordinal > (e.undone->>p_version)::bigint));
