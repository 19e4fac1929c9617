-- Which values of secrets a rollback takes. Older daemons and keepers ignore the new fields of a revision.

-- +goose Up

-- Whether a value has made a restart fail, and has never been live. A restart changes nothing but the values.
-- A restart counts as failed once it begins to revert, because an operator may ask for a rollback before the revert ends.
CREATE FUNCTION forge.secret_refused(p_environment text, p_name text, p_version bigint) RETURNS boolean LANGUAGE sql STABLE
RETURN (SELECT coalesce(NOT bool_or(r.state = 'live')
                        AND bool_or(r.action = 'restart' AND (r.state IN ('reverted', 'failed') OR r.state = 'running' AND r.progress->>'phase' = 'revert')
                                    AND r.aborted_by IS NULL AND NOT r.progress ? 'blameless'
                                    AND NOT starts_with(coalesce(r.progress->>'reason', ''), 'aborted by')), false)
          FROM forge.rollouts r WHERE r.environment = p_environment AND forge.runs_with(r, p_name, p_version));

-- As before, with two changes for a rollback by hand. If a secret's newest value was refused, it takes the newest that has
-- been live, and lists the secret under "skipped_secrets". And if its revision has run without stored secrets, they are "optional":
-- a keeper that knows of none has them as files.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.fix_instance_secrets() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  earlier  jsonb;
  prior    jsonb;
  versions jsonb;
  skipped  jsonb;
  optional boolean := false;
BEGIN
  IF NEW.instance <> NEW.id THEN
    earlier := (SELECT r.revision->'stored_secrets' FROM forge.rollouts r
                 WHERE (r.environment, r.instance) = (NEW.environment, NEW.instance) AND r.state = 'live' LIMIT 1);
    optional := earlier IS NULL OR earlier ? 'optional';
  END IF;
  prior := coalesce(earlier->'versions', '{}');
  versions := prior;
  IF NEW.state = 'waiting' AND (NEW.instance = NEW.id OR NEW.action = 'rollback' AND NEW.requested_by <> 'watch') THEN
    PERFORM forge.lock_secrets();
    SELECT prior || coalesce(jsonb_object_agg(s.name, taken.version) FILTER (WHERE taken.version IS NOT NULL), '{}'),
           jsonb_agg(s.name ORDER BY s.name) FILTER (WHERE taken.version IS DISTINCT FROM s.version)
      INTO versions, skipped
      FROM forge.secrets s, LATERAL (
        SELECT CASE WHEN NEW.action <> 'rollback' OR NOT forge.secret_refused(s.scope, s.name, s.version) THEN s.version
                    ELSE (SELECT max(v.version) FROM forge.secret_versions v WHERE (v.kind, v.scope, v.name) = (s.kind, s.scope, s.name)
                             AND EXISTS (SELECT FROM forge.rollouts r WHERE (r.environment, r.state) = (s.scope, 'live') AND forge.runs_with(r, v.name, v.version)))
               END AS version) taken
     WHERE (s.kind, s.scope) = ('environment', NEW.environment) AND NOT s.removed AND NEW.revision->'service'->'secrets' ? s.name;
  END IF;
  IF versions <> prior THEN
    NEW.instance := NEW.id;
  END IF;
  NEW.revision := NEW.revision - 'stored_secrets' - 'skipped_secrets';
  IF versions <> '{}' THEN
    NEW.revision := NEW.revision || jsonb_build_object('stored_secrets', jsonb_strip_nulls(jsonb_build_object(
      'instance', NEW.instance, 'versions', versions, 'optional', nullif(optional, false))));
  END IF;
  IF skipped IS NOT NULL THEN
    NEW.revision := NEW.revision || jsonb_build_object('skipped_secrets', skipped);
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
