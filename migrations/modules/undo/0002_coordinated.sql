-- The undos that the DeploymentCoordinator carries out. A daemon writes these rows and columns only once feature
-- version 12 is active.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.rollouts ADD COLUMN undo jsonb; -- the undo that has requested the rollout

CREATE TABLE forge.finished_undos (
    id          text COLLATE "C" PRIMARY KEY, -- ULID
    environment text COLLATE "C" NOT NULL REFERENCES forge.environments,
    plan        jsonb NOT NULL
);
CREATE INDEX finished_undos_of_environment ON forge.finished_undos (environment, id);
CREATE TRIGGER finished_undos_leader_rows BEFORE INSERT OR DELETE ON forge.finished_undos
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT SELECT, INSERT, DELETE ON forge.finished_undos TO forgeyard_app;

-- Replaces the record of an environment's undo. A record from before a recovery counts as none.
-- FY630: the record is no longer p_old.
-- +goose StatementBegin
CREATE FUNCTION forge.replace_undo(p_environment text, p_old jsonb, p_new jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  UPDATE forge.environments e SET undo = p_new
   WHERE e.name = p_environment AND p_old IS NOT DISTINCT FROM
         CASE WHEN (e.undo->>'generation')::bigint = (SELECT generation FROM coordination.cluster) THEN e.undo END;
  IF NOT FOUND THEN
    RAISE EXCEPTION 'the undo of % has changed', p_environment USING ERRCODE = 'FY630';
  END IF;
END $$;
-- +goose StatementEnd

-- An undo also marks the other environments on its data, which may still run the version. Restarting it there is no
-- choice to bring it back.
CREATE OR REPLACE FUNCTION forge.is_undone(p_environment text, p_version text) RETURNS boolean LANGUAGE sql STABLE
RETURN EXISTS (
  SELECT FROM forge.environments e
   WHERE e.name = p_environment AND (e.undone->>p_version)::bigint > e.since AND NOT EXISTS (
           SELECT FROM forge.rollouts r
            WHERE (r.environment, r.version, r.state) = (e.name, p_version, 'live')
              AND r.ordinal > (e.undone->>p_version)::bigint
              AND (r.action <> 'restart' OR r.progress->'replaces'->>'version' IS DISTINCT FROM p_version)));
