-- The facts from which roles/internal/outcome decides how a version has fared, and whether a gate is open.
-- forge.version_outcomes and forge.gate_of stay for older daemons, and as the least that promotions_check demands.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- A host forgets a failed watch when it adopts the next decision, and the gate must not.
CREATE TABLE forge.watch_failures (
    rollout       text COLLATE "C" PRIMARY KEY REFERENCES forge.rollouts ON DELETE CASCADE,
    host          text COLLATE "C" NOT NULL, -- the first that has reported one
    reason        text NOT NULL,
    switched_back boolean NOT NULL           -- false: the host had no earlier instance, and goes on running this one
);
GRANT SELECT, INSERT ON forge.watch_failures TO forgeyard_app;

-- Any host can report about any name, so only the hosts of the rollout count.
-- +goose StatementBegin
CREATE FUNCTION forge.watch_failed() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  INSERT INTO forge.watch_failures
  SELECT r.id, NEW.host, coalesce(NEW.report->>'rejected', NEW.report->>'watch_failure'), NEW.report ? 'rejected'
    FROM forge.rollouts r WHERE (r.id, r.environment) = (NEW.report->>'decision', NEW.environment) AND r.progress->'hosts' ? NEW.host
  ON CONFLICT DO NOTHING;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER watch_failed AFTER INSERT OR UPDATE OF report ON forge.host_reports
    FOR EACH ROW WHEN (NEW.report ?| ARRAY['rejected', 'watch_failure']) EXECUTE FUNCTION forge.watch_failed();

-- An outcome.Facts; NULL if the environment does not exist.
-- +goose StatementBegin
CREATE FUNCTION forge.version_facts(p_environment text, p_version text) RETURNS jsonb LANGUAGE sql STABLE AS $$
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
    'next', (SELECT jsonb_build_object(
               'action', n.action, 'number', n.number, 'version', n.version, 'reason', n.progress->'reason', 'requested_by', n.requested_by, 'finished_at', n.finished_at,
               'older', (SELECT x.ordinal < own.ordinal FROM forge.releases x, forge.releases own
                          WHERE (x.project, x.version, own.project, own.version) = (n.project, n.version, n.project, p_version)))
               FROM forge.rollouts n WHERE n.environment = e.name AND n.number > r.number ORDER BY n.number LIMIT 1),
    'decisions', (SELECT jsonb_agg(jsonb_build_object(
                    'action', d.action, 'number', d.number, 'policy', d.policy, 'hosts', d.progress->'hosts', 'finished_at', d.finished_at,
                    'failure', f.host || ': ' || f.reason, 'switched_back', f.switched_back) ORDER BY d.number)
                    FROM forge.rollouts d LEFT JOIN forge.watch_failures f ON f.rollout = d.id
                   WHERE (d.environment, d.version, d.state) = (e.name, p_version, 'live') AND d.ordinal > e.since),
    'hosts', (SELECT jsonb_agg(jsonb_build_object(
                'name', h.name, 'present', forge.host_present(h), 'capabilities', h.capabilities, 'number', x.report->'number', 'serving', x.report->'serving',
                'healthy', x.report->'healthy', 'watching', x.report->'watching', 'rejected', x.report->'rejected', 'restarts', x.report->'restarts') ORDER BY h.name)
                FROM forge.hosts h JOIN forge.host_orders o ON (o.host, o.environment) = (h.name, e.name)
                LEFT JOIN forge.host_reports x ON (x.host, x.environment) = (o.host, o.environment)
               WHERE r.number IS NOT NULL AND o.wanted ? 'runs'))
    FROM forge.environments e
    LEFT JOIN forge.channels c ON (c.project, c.name) = (split_part(e.name, '/', 1), split_part(e.settings->>'follow', '/', 2))
    LEFT JOIN LATERAL (
      SELECT r.id, r.ordinal, r.state, r.number, r.instance, r.policy, r.progress, r.requested_by, r.finished_at FROM forge.rollouts r
       WHERE (r.environment, r.version) = (e.name, p_version) AND r.ordinal > e.since AND (r.action <> 'restart' OR r.state = 'live')
       ORDER BY r.id IS NOT DISTINCT FROM e.live DESC, r.state = 'superseded', r.ordinal DESC LIMIT 1) r ON true
   WHERE e.name = p_environment AND NOT e.deleted
$$;
-- +goose StatementEnd

-- An outcome.Gate; NULL if the channel has no gate.
-- +goose StatementBegin
CREATE FUNCTION forge.gate_facts(p_project text, p_channel text, p_action text, p_version text) RETURNS jsonb LANGUAGE sql STABLE AS $$
  SELECT jsonb_build_object(
    'after', c.after, 'version', p_version, 'rollback', p_action = 'rollback', 'channel_version', c.version, 'facts', forge.version_facts(c.after, p_version),
    'promoted', EXISTS (SELECT FROM forge.promotions p WHERE (p.project, p.version, p.channel) = (p_project, p_version, followed.name)
                           AND p.state NOT IN ('Failed', 'Cancelled')),
    'channel_rolled_back', (SELECT p.action = 'rollback' AND p.previous = p_version FROM forge.promotions p
                             WHERE (p.project, p.channel, p.state) = (p_project, followed.name, 'Published') AND p_version IN (p.version, p.previous)
                             ORDER BY p.seq DESC LIMIT 1))
    FROM forge.channels c
    LEFT JOIN LATERAL (SELECT split_part(e.settings->>'follow', '/', 2) AS name FROM forge.environments e WHERE e.name = c.after AND NOT e.deleted) followed ON true
   WHERE (c.project, c.name) = (p_project, p_channel) AND c.after IS NOT NULL
$$;
-- +goose StatementEnd
