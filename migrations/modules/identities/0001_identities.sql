-- A name is not an identity: a deleted version can be created again with other files, and a deleted environment can be set again.
-- And a stop says nothing about a version. Older daemons call the same functions, and so follow these rules too.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- The ordinal of the rollout's release. It is NULL for a stop, and if the release was deleted before this column existed.
ALTER TABLE forge.rollouts ADD COLUMN release_ordinal bigint;

-- Whether a revision has the files of a release; NULL if it lists none, as that of a refused request may.
CREATE FUNCTION forge.has_files(p_revision jsonb, p_files jsonb) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN CASE WHEN jsonb_typeof(p_revision->'files') = 'array' THEN
  ARRAY(SELECT jsonb_build_array(f->'name', f->'digest', f ? 'executable') FROM jsonb_array_elements(p_revision->'files') f ORDER BY f->>'name') =
  ARRAY(SELECT jsonb_build_array(f->'name', f->'digest', f @> '{"mode": "0755"}') FROM jsonb_array_elements(p_files) f ORDER BY f->>'name') END;

UPDATE forge.rollouts r SET release_ordinal = x.ordinal FROM forge.releases x
 WHERE (x.project, x.version) = (r.project, r.version)
   AND CASE WHEN r.action = 'deploy' AND r.requested_at >= x.created_at THEN true ELSE forge.has_files(r.revision, x.files) END;

-- FY303: the rollout's release has been deleted, and another one has its name.
-- +goose StatementBegin
CREATE FUNCTION forge.rollouts_release_identified() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.release_ordinal := (SELECT x.ordinal FROM forge.releases x
                           WHERE (x.project, x.version) = (NEW.project, NEW.version) AND forge.has_files(NEW.revision, x.files) IS NOT false);
  IF NEW.release_ordinal IS NULL AND NEW.state = 'waiting' THEN
    RAISE EXCEPTION 'release % % is deleted', NEW.project, NEW.version USING ERRCODE = 'FY303';
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
-- Triggers fire in the order of their names, so rollouts_release_exists has locked the release.
CREATE TRIGGER rollouts_release_identified BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.version IS NOT NULL) EXECUTE FUNCTION forge.rollouts_release_identified();

-- Whether a rollout's version still means the files that it had. A release that was created again with the same files, as after a
-- restore of the database, is the same release.
CREATE FUNCTION forge.same_release(p_project text, p_version text, p_ordinal bigint, p_revision jsonb) RETURNS boolean LANGUAGE sql STABLE
RETURN NOT EXISTS (SELECT FROM forge.releases x WHERE (x.project, x.version) = (p_project, p_version)
                      AND CASE WHEN x.ordinal = p_ordinal THEN false ELSE NOT coalesce(forge.has_files(p_revision, x.files), p_ordinal IS NULL) END);

-- The last decision of the present environment that was not a stop.
CREATE FUNCTION forge.last_served(p_environment text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT r.id FROM forge.environments e JOIN forge.rollouts r ON r.environment = e.name
         WHERE e.name = p_environment AND r.ordinal > e.since AND r.number IS NOT NULL AND r.action <> 'stop' ORDER BY r.number DESC LIMIT 1);

-- The rollout that a rollback returns to while p_live is live: the present environment's latest decision for another revision
-- that was not rolled back itself.
CREATE FUNCTION forge.rollback_target_from(p_live text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT r.id FROM forge.rollouts live JOIN forge.environments e ON e.name = live.environment JOIN forge.rollouts r ON r.environment = e.name
         WHERE live.id = p_live AND r.ordinal > e.since AND r.state = 'live' AND r.action <> 'stop'
           AND r.revision->>'id' IS DISTINCT FROM live.revision->>'id'
           AND NOT EXISTS (SELECT FROM forge.rollouts undo JOIN forge.rollouts bad ON bad.id = undo.undoes
                            WHERE undo.environment = e.name AND undo.state = 'live' AND undo.number > r.number AND bad.revision->>'id' = r.revision->>'id')
         ORDER BY r.number DESC LIMIT 1);

CREATE OR REPLACE FUNCTION forge.rollback_target(p_environment text) RETURNS text LANGUAGE sql STABLE
RETURN forge.rollback_target_from((SELECT live FROM forge.environments WHERE name = p_environment));

-- The rollouts that an environment can return to. A stopped one keeps what it served last, and the rollback from there.
CREATE FUNCTION forge.return_targets(p_environment text) RETURNS text[] LANGUAGE sql STABLE
RETURN (SELECT array_remove(ARRAY[forge.rollback_target(p_environment), served, forge.rollback_target_from(served)], NULL)
          FROM forge.last_served(p_environment) served);

CREATE OR REPLACE FUNCTION forge.release_needed(p_project text, p_version text, p_rollback boolean) RETURNS text LANGUAGE sql STABLE
RETURN coalesce(
  (SELECT format(CASE WHEN r.id = e.live THEN 'environment %s runs it' WHEN r.finished_at IS NULL THEN 'it is being deployed to %s'
                      WHEN r.id = forge.last_served(e.name) THEN 'environment %s is stopped, and would start it again'
                      ELSE 'a rollback of environment %s would return to it' END, e.name)
     FROM forge.environments e JOIN forge.rollouts r ON r.environment = e.name
    WHERE NOT e.deleted AND (r.project, r.version) = (p_project, p_version)
      AND (r.id = e.live OR r.finished_at IS NULL
           OR p_rollback AND r.id = ANY (forge.return_targets(e.name)) AND forge.same_release(r.project, r.version, r.release_ordinal, r.revision))
    ORDER BY r.id = e.live DESC LIMIT 1),
  forge.release_needed_by_channel(p_project, p_version, p_rollback));

-- Whether a release was rolled back the last time that it was live under an environment's name, also if the environment has been
-- deleted since. In a deleted environment the deployment of an older release counts too, because nothing else remembers that choice.
CREATE FUNCTION forge.was_rolled_back(p_environment text, p_version text) RETURNS boolean LANGUAGE sql STABLE
RETURN coalesce((
  SELECT EXISTS (SELECT FROM forge.rollouts u WHERE u.undoes = r.id AND u.state = 'live') OR r.ordinal <= e.since AND (
           SELECT n.action = 'rollback' OR n.release_ordinal < r.release_ordinal FROM forge.rollouts n
            WHERE n.environment = e.name AND n.number > r.number AND n.ordinal <= e.since AND n.action <> 'stop' ORDER BY n.number LIMIT 1)
    FROM forge.environments e JOIN forge.rollouts r ON r.environment = e.name
   WHERE (e.name, r.version, r.state) = (p_environment, p_version, 'live') AND forge.same_release(r.project, r.version, r.release_ordinal, r.revision)
   ORDER BY r.number DESC LIMIT 1), false);

-- As before, with three changes. Only the rollouts of the present release count. If a stop is followed by a rollback or by an older
-- release, that is the next decision. And was_rolled_back is new.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.version_facts(p_environment text, p_version text) RETURNS jsonb LANGUAGE sql STABLE AS $$
  SELECT jsonb_build_object(
    'environment', e.name, 'version', p_version, 'now', coordination.clock(), 'follows', e.settings->'follow', 'channel_version', c.version,
    'published', EXISTS (SELECT FROM forge.promotions p WHERE (p.project, p.version, p.channel, p.state) = (c.project, p_version, c.name, 'Published')),
    'stopped', EXISTS (SELECT FROM forge.rollouts s WHERE s.id = e.live AND s.action = 'stop' AND s.ordinal > e.since),
    'rolling_back', EXISTS (SELECT FROM forge.rollouts u WHERE u.environment = e.name AND u.action = 'rollback' AND u.finished_at IS NULL),
    'rollout', CASE WHEN r.id IS NOT NULL THEN jsonb_build_object(
      'id', r.id, 'state', r.state, 'number', r.number, 'instance', r.instance, 'policy', r.policy, 'requested_by', r.requested_by, 'finished_at', r.finished_at,
      'reason', r.progress->'reason', 'blameless', r.progress->'blameless', 'replaced', r.progress->'replaces'->'version',
      'overruled', EXISTS (SELECT FROM forge.rollouts u WHERE u.environment = e.name AND u.ordinal > r.ordinal AND u.action <> 'restart'
                              AND u.requested_by NOT IN ('follow', 'watch'))) END,
    'was_rolled_back', r.id IS NULL AND forge.was_rolled_back(e.name, p_version),
    'next', (SELECT jsonb_build_object(
               'action', n.action, 'number', n.number, 'version', n.version, 'reason', n.progress->'reason', 'requested_by', n.requested_by,
               'finished_at', n.finished_at, 'older', n.release_ordinal < own.ordinal)
               FROM ((SELECT * FROM forge.rollouts WHERE environment = e.name AND number > r.number ORDER BY number LIMIT 1) UNION ALL
                     (SELECT * FROM forge.rollouts WHERE environment = e.name AND number > r.number AND action <> 'stop' ORDER BY number LIMIT 1)) n,
                    (SELECT coalesce((SELECT ordinal FROM forge.releases WHERE (project, version) = (r.project, p_version)), r.release_ordinal)) own (ordinal)
              ORDER BY (n.action = 'rollback' OR n.release_ordinal < own.ordinal) IS NOT true, n.number LIMIT 1),
    'decisions', (SELECT jsonb_agg(jsonb_build_object(
                    'action', d.action, 'number', d.number, 'policy', d.policy, 'hosts', d.progress->'hosts', 'finished_at', d.finished_at,
                    'failure', f.host || ': ' || f.reason, 'switched_back', f.switched_back) ORDER BY d.number)
                    FROM forge.rollouts d LEFT JOIN forge.watch_failures f ON f.rollout = d.id
                   WHERE (d.environment, d.version, d.state) = (e.name, p_version, 'live') AND d.ordinal > e.since
                     AND forge.same_release(d.project, d.version, d.release_ordinal, d.revision)),
    'hosts', (SELECT jsonb_agg(jsonb_build_object(
                'name', h.name, 'present', forge.host_present(h), 'capabilities', h.capabilities, 'number', x.report->'number', 'serving', x.report->'serving',
                'healthy', x.report->'healthy', 'watching', x.report->'watching', 'rejected', x.report->'rejected', 'restarts', x.report->'restarts') ORDER BY h.name)
                FROM forge.hosts h JOIN forge.host_orders o ON (o.host, o.environment) = (h.name, e.name)
                LEFT JOIN forge.host_reports x ON (x.host, x.environment) = (o.host, o.environment)
               WHERE r.number IS NOT NULL AND o.wanted ? 'runs'))
    FROM forge.environments e
    LEFT JOIN forge.channels c ON (c.project, c.name) = (split_part(e.name, '/', 1), split_part(e.settings->>'follow', '/', 2))
    LEFT JOIN LATERAL (
      SELECT r.id, r.ordinal, r.state, r.number, r.instance, r.policy, r.progress, r.requested_by, r.finished_at, r.project, r.release_ordinal
        FROM forge.rollouts r
       WHERE (r.environment, r.version) = (e.name, p_version) AND r.ordinal > e.since AND (r.action <> 'restart' OR r.state = 'live')
         AND forge.same_release(r.project, r.version, r.release_ordinal, r.revision)
       ORDER BY r.id IS NOT DISTINCT FROM e.live DESC, r.state = 'superseded', r.ordinal DESC LIMIT 1) r ON true
   WHERE e.name = p_environment AND NOT e.deleted
$$;
-- +goose StatementEnd

-- These two are as before, except that they look past a stop for the version that a decision replaces.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.outcome_changed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO forge.unreported_outcomes (environment, version, build)
  SELECT NEW.environment, v.version, b.id
    FROM unnest(ARRAY[(SELECT version FROM forge.rollouts WHERE environment = NEW.environment AND number < NEW.number AND action <> 'stop'
                          AND ordinal > (SELECT since FROM forge.environments WHERE name = NEW.environment) ORDER BY number DESC LIMIT 1),
                      NEW.version]) WITH ORDINALITY v (version, place), forge.release_build(NEW.project, v.version) b (id)
   WHERE b.id IS NOT NULL ORDER BY v.place;
  RETURN NULL;
END $$;
-- +goose StatementEnd

-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.rollout_judged() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  undone boolean := NEW.state = 'live';
  judged text := CASE WHEN undone THEN (SELECT version FROM forge.rollouts WHERE environment = NEW.environment AND number < NEW.number
                                           AND action <> 'stop' ORDER BY number DESC LIMIT 1)
                      ELSE NEW.version END;
BEGIN
  PERFORM forge.report_condition('environment/' || NEW.environment, NEW.ordinal, true, forge.commit_facts(forge.release_build(NEW.project, judged)) || jsonb_build_object(
    'kind', CASE WHEN undone THEN 'rollout.rolled_back' ELSE 'rollout.reverted' END, 'project', NEW.project, 'subject', NEW.environment, 'version', judged,
    'cause', coalesce(nullif(NEW.progress->>'reason', ''), 'requested by ' || NEW.requested_by), 'link', '/console/environments/' || NEW.environment || '?rollout=' || NEW.id));
  RETURN NULL;
END $$;
-- +goose StatementEnd
