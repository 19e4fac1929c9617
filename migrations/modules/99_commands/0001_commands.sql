-- Commands that run once: the starts of a service's tasks, and those of `env exec`. Role 3 is the DeploymentCoordinator.
-- No row is written before feature version 4.

-- +goose Up

--   waiting -> running -> succeeded | failed | lost
--      +-> missed
CREATE TABLE forge.commands (
    id              text COLLATE "C" PRIMARY KEY CHECK (length(id) = 26), -- ULID
    ordinal         bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
    environment     text COLLATE "C" NOT NULL REFERENCES forge.environments,
    task            text COLLATE "C" NOT NULL,   -- '' for `env exec`
    due_at          timestamptz,                 -- NULL if a person has asked for it
    request         jsonb NOT NULL DEFAULT '{}', -- of `env exec`
    requested_by    text NOT NULL,
    idempotency_key text CHECK (length(idempotency_key) BETWEEN 1 AND 128),
    requested_at    timestamptz NOT NULL DEFAULT coordination.clock(),
    state           text NOT NULL DEFAULT 'waiting' CHECK (state IN ('waiting', 'running', 'succeeded', 'failed', 'lost', 'missed')),
    host            text COLLATE "C" NOT NULL DEFAULT '', -- that may claim it
    offered_at      timestamptz,
    nonce           text,                        -- of the one claim that was granted
    version         text NOT NULL DEFAULT '',
    revision        text NOT NULL DEFAULT '',
    started_at      timestamptz,
    lease_until     timestamptz,
    exit_code       integer,
    reason          text NOT NULL DEFAULT '',
    log             text NOT NULL DEFAULT '',
    finished_at     timestamptz,
    CONSTRAINT commands_due_once UNIQUE (environment, task, due_at),
    CONSTRAINT commands_requested_once UNIQUE (requested_by, idempotency_key),
    CHECK ((finished_at IS NULL) = (state IN ('waiting', 'running')))
);
CREATE UNIQUE INDEX commands_one_of_a_task ON forge.commands (environment, task) WHERE finished_at IS NULL AND task <> '';
CREATE INDEX commands_open ON forge.commands (environment) WHERE finished_at IS NULL;
CREATE INDEX commands_history ON forge.commands (environment, task, ordinal);

-- The tasks of the live revisions. next_at moves in the transaction that records the times before it, so none is skipped.
CREATE TABLE forge.task_schedules (
    environment text COLLATE "C" NOT NULL REFERENCES forge.environments,
    task        text COLLATE "C" NOT NULL,
    cron        text NOT NULL,
    zone        text NOT NULL,
    next_at     timestamptz, -- NULL without cron
    generation  bigint NOT NULL DEFAULT coordination.fenced_generation(),
    PRIMARY KEY (environment, task)
);

-- +goose StatementBegin
CREATE FUNCTION forge.commands_moved() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  project text := split_part(NEW.environment, '/', 1);
BEGIN
  INSERT INTO forge.outbox (kind, data) VALUES ('command.' || NEW.state, jsonb_strip_nulls(jsonb_build_object(
    'subject', 'environment/' || NEW.environment, 'command', NEW.id, 'task', nullif(NEW.task, ''), 'host', nullif(NEW.host, ''), 'reason', nullif(NEW.reason, ''))));
  IF NEW.task <> '' AND NEW.finished_at IS NOT NULL THEN
    PERFORM forge.report_condition('task/' || NEW.environment || '/' || NEW.task, NEW.ordinal, NEW.state <> 'succeeded',
      forge.commit_facts(forge.release_build(project, NEW.version)) || jsonb_build_object(
        'kind', CASE WHEN NEW.state = 'succeeded' THEN 'task.mended' ELSE 'task.failed' END, 'project', project, 'subject', NEW.task || ' of ' || NEW.environment,
        'version', nullif(NEW.version, ''), 'cause', CASE WHEN NEW.state <> 'succeeded' THEN NEW.state || ': ' || NEW.reason END,
        'link', '/console/environments/' || NEW.environment || '?command=' || NEW.id));
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER commands_added AFTER INSERT ON forge.commands FOR EACH ROW EXECUTE FUNCTION forge.commands_moved();
CREATE TRIGGER commands_moved AFTER UPDATE OF state ON forge.commands FOR EACH ROW WHEN (NEW.state <> OLD.state) EXECUTE FUNCTION forge.commands_moved();

CREATE TRIGGER commands_leader_columns BEFORE UPDATE OF host, offered_at, exit_code, reason, log, finished_at OR DELETE ON forge.commands
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER commands_leader_rows BEFORE INSERT ON forge.commands
    FOR EACH ROW WHEN (NEW.due_at IS NOT NULL OR NEW.state <> 'waiting') EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER task_schedules_leader_columns BEFORE INSERT OR UPDATE OR DELETE ON forge.task_schedules
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');

GRANT SELECT, INSERT, DELETE, UPDATE (state, host, offered_at, nonce, version, revision, started_at, lease_until, exit_code, reason, log, finished_at)
    ON forge.commands TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE, DELETE ON forge.task_schedules TO forgeyard_app;
