-- The steps of a restore of a database elsewhere are tasks too. Their rollout repeats them and reports its failure, so
-- they raise no alarm. No such task runs before feature version 12.

-- +goose Up

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.commands_moved() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  project text := split_part(NEW.environment, '/', 1);
BEGIN
  INSERT INTO forge.outbox (kind, data) VALUES ('command.' || NEW.state, jsonb_strip_nulls(jsonb_build_object(
    'subject', 'environment/' || NEW.environment, 'command', NEW.id, 'task', nullif(NEW.task, ''), 'host', nullif(NEW.host, ''), 'reason', nullif(NEW.reason, ''))));
  IF NEW.task NOT IN ('', '@backup-drill', '@restore') AND NEW.finished_at IS NOT NULL THEN
    PERFORM forge.report_condition('task/' || NEW.environment || '/' || NEW.task, NEW.ordinal, NEW.state <> 'succeeded',
      forge.commit_facts(forge.release_build(project, NEW.version)) || jsonb_build_object(
        'kind', CASE WHEN NEW.state = 'succeeded' THEN 'task.mended' ELSE 'task.failed' END, 'project', project, 'subject', NEW.task || ' of ' || NEW.environment,
        'version', nullif(NEW.version, ''), 'cause', CASE WHEN NEW.state <> 'succeeded' THEN NEW.state || ': ' || NEW.reason END,
        'link', '/console/environments/' || NEW.environment || '?command=' || NEW.id));
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
