-- A command that a person has cancelled ends in the state failed, but raises no alarm. Older daemons ignore the column.

-- +goose Up
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.commands ADD COLUMN cancelled_by text NOT NULL DEFAULT '';
GRANT UPDATE (cancelled_by) ON forge.commands TO forgeyard_app;

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.commands_moved() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  project text := split_part(NEW.environment, '/', 1);
BEGIN
  IF NEW.task = '@backup-interim' AND NEW.state NOT IN ('succeeded', 'failed') THEN
    RETURN NULL;
  END IF;
  IF NEW.task <> '@backup-interim' OR NEW.state = 'failed' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('command.' || NEW.state, jsonb_strip_nulls(jsonb_build_object(
      'subject', 'environment/' || NEW.environment, 'command', NEW.id, 'task', nullif(NEW.task, ''),
      'host', nullif(NEW.host, ''), 'reason', nullif(NEW.reason, ''))));
  END IF;
  IF NEW.state = 'failed' AND NEW.cancelled_by <> '' THEN
    RETURN NULL;
  END IF;
  IF NEW.task NOT IN ('', '@backup-drill', '@restore') AND NEW.finished_at IS NOT NULL THEN
    PERFORM forge.report_condition('task/' || NEW.environment || '/' || NEW.task, NEW.ordinal, NEW.state <> 'succeeded',
      forge.commit_facts(forge.release_build(project, NEW.version)) || jsonb_build_object(
        'kind', CASE WHEN NEW.state = 'succeeded' THEN 'task.mended' ELSE 'task.failed' END, 'project', project,
        'subject', NEW.task || ' of ' || NEW.environment, 'version', nullif(NEW.version, ''),
        'cause', CASE WHEN NEW.state <> 'succeeded' THEN NEW.state || ': ' || NEW.reason END,
        'link', '/console/environments/' || NEW.environment || '?command=' || NEW.id));
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
