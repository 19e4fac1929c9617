-- How a version has fared in each environment, the gate of a channel, and the commit statuses that are due.
-- Older daemons would ignore a gate, so none is stored before feature version 4.

-- +goose Up

CREATE INDEX rollouts_of_version ON forge.rollouts (environment, version);
CREATE INDEX releases_of_run ON forge.releases (run_id) WHERE run_id IS NOT NULL;

-- One row for each environment of the project. The outcomes are those of roles/service/model.Fate.
-- watched: the version has been live through its watch, or until a newer one was. retried: follow tries it again.
-- +goose StatementBegin
CREATE FUNCTION forge.version_outcomes(p_project text, p_version text)
RETURNS TABLE (environment text, outcome text, reason text, rollout text, watched boolean, retried boolean, follows text) LANGUAGE sql STABLE AS $$
  SELECT e.name, fate.outcome,
         coalesce(CASE fate.outcome
           WHEN 'rolled_back' THEN coalesce(nullif(next.progress->>'reason', ''), 'by ' || next.requested_by)
           WHEN 'superseded' THEN 'by ' || next.version
           WHEN 'lagging' THEN coalesce('not served by ' || hosts.behind, 'no host is present')
           WHEN 'reverted' THEN coalesce(nullif(r.progress->>'reason', ''), r.state) END, ''),
         coalesce(r.id, ''),
         coalesce(CASE fate.outcome
           WHEN 'superseded' THEN true
           WHEN 'stopped' THEN next.finished_at >= r.finished_at + watch.time
           WHEN 'live' THEN hosts.settled AND coordination.clock() >= r.finished_at + watch.time AND NOT EXISTS (
             SELECT FROM forge.rollouts u WHERE u.environment = e.name AND u.action = 'rollback' AND u.finished_at IS NULL) END, false),
         again.retried,
         coalesce(e.settings->>'follow', '')
    FROM forge.environments e
    LEFT JOIN forge.channels c ON (c.project, c.name) = (p_project, split_part(e.settings->>'follow', '/', 2))
    LEFT JOIN LATERAL (
      SELECT r.id, r.ordinal, r.state, r.number, r.instance, r.policy, r.progress, r.requested_by, r.finished_at FROM forge.rollouts r
       WHERE (r.environment, r.version) = (e.name, p_version) AND r.ordinal > e.since AND (r.action <> 'restart' OR r.state = 'live')
       ORDER BY r.id IS NOT DISTINCT FROM e.live DESC, r.state = 'superseded', r.ordinal DESC LIMIT 1) r ON true
    LEFT JOIN LATERAL (
      SELECT n.action, n.version, n.progress, n.requested_by, n.finished_at FROM forge.rollouts n
       WHERE n.environment = e.name AND n.number > r.number ORDER BY n.number LIMIT 1) next ON true
    CROSS JOIN LATERAL (
      SELECT count(*) AS present,
             string_agg(o.host, ', ' ORDER BY o.host) FILTER (WHERE x.report->>'serving' IS DISTINCT FROM r.instance OR x.report ? 'rejected') AS behind,
             bool_and(coalesce((x.report->>'number')::bigint >= r.number AND x.report ? 'healthy' AND NOT x.report ? 'watching', false)) AS settled
        FROM forge.hosts h JOIN forge.host_orders o ON (o.host, o.environment) = (h.name, e.name)
        LEFT JOIN forge.host_reports x ON (x.host, x.environment) = (o.host, o.environment)
       WHERE r.id = e.live AND o.wanted ? 'runs' AND forge.host_present(h)) hosts
    CROSS JOIN LATERAL (
      SELECT CASE WHEN r.policy->>'watch' ~ '^([0-9.]+(h|m|s|ms))+$' THEN (r.policy->>'watch')::interval
                  WHEN r.policy ? 'watch' THEN interval '0' ELSE interval '30 s' END AS time) watch
    CROSS JOIN LATERAL ( -- A later request by a person ends the attempts of follow.
      SELECT coalesce(r.requested_by = 'follow' AND (r.state = 'superseded' OR r.progress @> '{"blameless": true}') AND c.version = p_version AND NOT EXISTS (
        SELECT FROM forge.rollouts u WHERE u.environment = e.name AND u.ordinal > r.ordinal AND u.action <> 'restart' AND u.requested_by NOT IN ('follow', 'watch')),
        false) AS retried) again
    CROSS JOIN LATERAL (SELECT CASE
      WHEN r.id IS NULL THEN CASE WHEN c.version <> p_version AND EXISTS (
        SELECT FROM forge.promotions p WHERE (p.project, p.version, p.channel, p.state) = (p_project, p_version, c.name, 'Published')) THEN 'skipped' ELSE 'none' END
      WHEN r.state IN ('waiting', 'running') OR r.state = 'superseded' AND again.retried THEN 'deploying'
      WHEN r.state = 'superseded' THEN 'skipped'
      WHEN r.state <> 'live' THEN 'reverted'
      WHEN next.action = 'rollback' THEN 'rolled_back'
      WHEN next.action = 'stop' THEN 'stopped'
      WHEN (SELECT n.ordinal < own.ordinal FROM forge.releases n, forge.releases own -- To deploy an older release is to roll back.
             WHERE (n.project, n.version, own.project, own.version) = (p_project, next.version, p_project, p_version)) THEN 'rolled_back'
      WHEN next.action IS NOT NULL THEN 'superseded'
      WHEN hosts.present > 0 AND hosts.behind IS NULL THEN 'live'
      WHEN coordination.clock() < r.finished_at + interval '2 min' THEN 'deploying'
      ELSE 'lagging' END AS outcome) fate
   WHERE e.name >= p_project || '/' AND e.name < p_project || '0' AND NOT e.deleted
   ORDER BY e.name
$$;
-- +goose StatementEnd

ALTER TABLE forge.channels ADD COLUMN after text COLLATE "C"; -- the environment that a version must pass first; NULL: none
GRANT INSERT (after), UPDATE (after) ON forge.channels TO forgeyard_app;

-- No row: the promotion may go on. Else why it waits or, if shut, why it must fail.
-- +goose StatementBegin
CREATE FUNCTION forge.gate_of(p_project text, p_channel text, p_action text, p_version text)
RETURNS TABLE (shut boolean, why text) LANGUAGE plpgsql STABLE AS $$
DECLARE
  gate text := (SELECT c.after FROM forge.channels c
                 WHERE (c.project, c.name) = (p_project, p_channel) AND p_action <> 'rollback' AND c.version IS DISTINCT FROM p_version);
  o record;
BEGIN
  IF gate IS NULL THEN
    RETURN;
  END IF;
  SELECT * INTO o FROM forge.version_outcomes(p_project, p_version) v WHERE v.environment = gate;
  -- The environment may still serve the version, if it cannot go where its channel went.
  IF (SELECT p.action = 'rollback' AND p.previous = p_version FROM forge.promotions p
       WHERE (p.project, p.channel, p.state) = (p_project, split_part(o.follows, '/', 2), 'Published') AND p_version IN (p.version, p.previous)
       ORDER BY p.seq DESC LIMIT 1) THEN
    RETURN QUERY SELECT true, format('the channel %s has rolled %s back', o.follows, p_version);
    RETURN;
  END IF;
  IF o.watched THEN
    RETURN;
  END IF;
  shut := coalesce(o.outcome IN ('rolled_back', 'skipped') OR o.outcome = 'reverted' AND NOT o.retried, false);
  why := gate || CASE
    WHEN o.outcome IS NULL THEN ', which has been deleted; make it again, or cancel this promotion and change the channel''s --after'
    WHEN o.outcome = 'rolled_back' THEN format(' has rolled %s back: %s', p_version, o.reason)
    WHEN o.outcome = 'skipped' THEN format(' has skipped %s for a newer request', p_version)
    WHEN shut THEN format(' has reverted %s: %s', p_version, o.reason)
    WHEN o.outcome = 'reverted' THEN format(', which tries %s again after: %s', p_version, o.reason)
    WHEN o.outcome = 'deploying' THEN format(', which is deploying %s', p_version)
    WHEN o.outcome = 'live' THEN format(', where %s must stay healthy through its watch', p_version)
    WHEN o.outcome = 'lagging' THEN format(', where %s is decided, but %s', p_version, o.reason)
    WHEN EXISTS (SELECT FROM forge.environments e JOIN forge.rollouts r ON r.id = e.live WHERE e.name = gate AND r.action = 'stop' AND r.ordinal > e.since)
      THEN format(', which is stopped; to start it: forgeyard env deploy %s %s', gate, p_version)
    WHEN o.follows = '' THEN format(', which has not got %s; to deploy it: forgeyard env deploy %s %1$s', p_version, gate)
    WHEN EXISTS (SELECT FROM forge.promotions p WHERE (p.project, p.version) = (p_project, p_version) AND p.project || '/' || p.channel = o.follows AND p.state NOT IN ('Failed', 'Cancelled'))
      THEN format(', which has not got %s from %s yet; see: forgeyard env status %s', p_version, o.follows, gate)
    ELSE format(', which has not got %s. It follows %s, so a tag must be promoted there too: forgeyard release promote %s %1$s --to %s',
                p_version, o.follows, p_project, split_part(o.follows, '/', 2)) END;
  RETURN NEXT;
END $$;
-- +goose StatementEnd

-- One more change of state is legal: a gate fails a promotion that is Pending. And none is approved before its gate is open.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.promotions_check() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  edge text := CASE TG_OP WHEN 'INSERT' THEN '' ELSE OLD.state END || '>' || NEW.state;
BEGIN
  IF edge NOT IN ('>Pending', '>Approved', 'Pending>Approved', 'Pending>Cancelled', 'Pending>Failed', 'Approved>Cancelled',
                  'Approved>Promoting', 'Approved>Failed', 'Promoting>Published', 'Promoting>Failed') THEN
    RAISE EXCEPTION 'promotion %: illegal change of state %', NEW.id, edge USING ERRCODE = 'FY301';
  END IF;
  IF NEW.state IN ('Approved', 'Promoting') AND (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = NEW.id)
       < (SELECT c.approvals FROM forge.channels c WHERE c.project = NEW.project AND c.name = NEW.channel) THEN
    RAISE EXCEPTION 'promotion % lacks approvals', NEW.id USING ERRCODE = 'FY301';
  END IF;
  IF NEW.state = 'Approved' AND EXISTS (SELECT FROM forge.gate_of(NEW.project, NEW.channel, NEW.action, NEW.version)) THEN
    IF TG_OP = 'UPDATE' THEN
      RETURN NULL;
    END IF;
    NEW.state := 'Pending';
  END IF;
  IF NEW.state IN ('Promoting', 'Published', 'Failed') THEN
    NEW.generation := coordination.fenced_generation();
    NEW.epoch := coordination.fenced_epoch();
  END IF;
  IF NEW.state IN ('Published', 'Failed', 'Cancelled') THEN
    NEW.finished_at := coordination.clock();
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd

-- The build that has made a release; NULL if none has, or it is past retention.
CREATE FUNCTION forge.release_build(p_project text, p_version text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT b.id FROM forge.releases r JOIN forge.builds b ON b.run_id = r.run_id WHERE (r.project, r.version) = (p_project, p_version) LIMIT 1);

-- Versions whose commit status for an environment may have changed. The SourceCoordinator deletes the rows that it has read.
CREATE TABLE forge.unreported_outcomes (
    id          bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    environment text COLLATE "C" NOT NULL,
    version     text COLLATE "C" NOT NULL,
    build       text COLLATE "C" NOT NULL
);
GRANT SELECT, INSERT, DELETE ON forge.unreported_outcomes TO forgeyard_app;
CREATE TRIGGER unreported_outcomes_leader_deletes BEFORE DELETE ON forge.unreported_outcomes
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('5');

-- A decision also changes the outcome of the one before it. That comes first, because both may be of one commit.
-- +goose StatementBegin
CREATE FUNCTION forge.outcome_changed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO forge.unreported_outcomes (environment, version, build)
  SELECT NEW.environment, v.version, b.id
    FROM unnest(ARRAY[(SELECT version FROM forge.rollouts WHERE environment = NEW.environment AND number < NEW.number ORDER BY number DESC LIMIT 1),
                      NEW.version]) WITH ORDINALITY v (version, place), forge.release_build(NEW.project, v.version) b (id)
   WHERE b.id IS NOT NULL ORDER BY v.place;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER outcome_begun AFTER INSERT ON forge.rollouts FOR EACH ROW EXECUTE FUNCTION forge.outcome_changed();
CREATE TRIGGER outcome_ended AFTER UPDATE OF state ON forge.rollouts
    FOR EACH ROW WHEN (NEW.state <> OLD.state AND NEW.state <> 'running') EXECUTE FUNCTION forge.outcome_changed();
