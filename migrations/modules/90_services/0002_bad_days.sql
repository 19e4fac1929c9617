-- What keepers can do, what `follow` must remember, a rollback that overtakes a running rollout, and retention.
-- Older builds leave the new columns alone, and the triggers fill them for their rows too.

-- +goose Up

-- PostgreSQL 15.20 refuses a new column with a default in a table whose row a function takes, as forge.host_present does.
ALTER TABLE forge.hosts ADD COLUMN capabilities text[];
UPDATE forge.hosts SET capabilities = '{}';
ALTER TABLE forge.hosts ALTER capabilities SET DEFAULT '{}', ALTER capabilities SET NOT NULL;
GRANT UPDATE (capabilities) ON forge.hosts TO forgeyard_app;

-- An environment that is made again under an old name is new: the rollouts up to this ordinal were the old one's.
ALTER TABLE forge.environments ADD COLUMN since bigint NOT NULL DEFAULT 0;
-- +goose StatementBegin
CREATE FUNCTION forge.environments_made_again() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.since := coalesce((SELECT max(ordinal) FROM forge.rollouts WHERE environment = NEW.name), 0);
  NEW.followed := '';
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER environments_made_again BEFORE UPDATE OF deleted ON forge.environments
    FOR EACH ROW WHEN (OLD.deleted AND NOT NEW.deleted) EXECUTE FUNCTION forge.environments_made_again();

ALTER TABLE forge.rollouts
    ADD COLUMN channel text COLLATE "C", -- the followed channel and its seq at the request
    ADD COLUMN commit  text COLLATE "C"; -- that its release was built from; the build itself is deleted sooner
CREATE INDEX rollouts_of_publication ON forge.rollouts (environment, channel, ordinal) WHERE channel IS NOT NULL;

CREATE FUNCTION forge.release_commit(p_project text, p_version text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT b.commit FROM forge.releases r JOIN forge.builds b ON b.run_id = r.run_id WHERE (r.project, r.version) = (p_project, p_version) LIMIT 1);

-- +goose StatementBegin
CREATE FUNCTION forge.rollouts_requested() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.commit := forge.release_commit(NEW.project, NEW.version);
  NEW.channel := coalesce(NEW.channel, (
    SELECT c.name || ':' || c.seq FROM forge.environments e JOIN forge.channels c ON c.project = NEW.project AND c.name = split_part(e.settings->>'follow', '/', 2)
     WHERE e.name = NEW.environment));
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER rollouts_requested BEFORE INSERT ON forge.rollouts FOR EACH ROW EXECUTE FUNCTION forge.rollouts_requested();

-- One more change of state is legal: a rollback or a stop goes from waiting to live while the rollout that it aborts still reverts.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.rollouts_moved() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  edge text := CASE TG_OP WHEN 'INSERT' THEN '' ELSE OLD.state END || '>' || NEW.state;
BEGIN
  IF edge NOT IN ('>waiting', '>refused', 'waiting>waiting', 'waiting>running', 'waiting>superseded', 'waiting>refused', 'waiting>aborted',
                  'running>running', 'running>live', 'running>reverted', 'running>failed')
     AND NOT (edge = 'waiting>live' AND NEW.action IN ('rollback', 'stop')) OR NEW.state = 'live' AND NEW.aborted_by IS NOT NULL THEN
    RAISE EXCEPTION 'rollout %: illegal change of state %', NEW.id, edge USING ERRCODE = 'FY601';
  END IF;
  IF NEW.state NOT IN ('waiting', 'running') THEN
    NEW.finished_at := coordination.clock();
  END IF;
  IF TG_OP = 'INSERT' OR NEW.state <> OLD.state OR NEW.progress->>'phase' <> OLD.progress->>'phase' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('rollout.' || NEW.state, jsonb_strip_nulls(jsonb_build_object(
      'subject', 'environment/' || NEW.environment, 'rollout', NEW.id, 'action', NEW.action, 'version', NEW.version,
      'phase', CASE WHEN NEW.state = 'running' THEN NEW.progress->>'phase' END, 'reason', NEW.progress->>'reason')));
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd

-- A receipt outlives its rollout.
ALTER TABLE forge.rollout_receipts DROP CONSTRAINT rollout_receipts_rollout_id_fkey;
CREATE TRIGGER rollouts_leader_deletes BEFORE DELETE ON forge.rollouts FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT DELETE ON forge.rollouts TO forgeyard_app;
