-- Hosts, environments and the rollouts of a team's own services. OWNERSHIP.md says who may write which column.
-- Role 3 is the DeploymentCoordinator. Older builds ignore these tables.

-- +goose Up

-- A host is named by its certificate. An operator sets its labels, also before it first connects.
CREATE TABLE forge.hosts (
    name         text COLLATE "C" PRIMARY KEY CHECK (length(name) BETWEEN 1 AND 64),
    labels       text[] NOT NULL DEFAULT '{}',
    link         text,                     -- its session with a daemon; NULL: none
    node         text NOT NULL DEFAULT '', -- that daemon
    build        text NOT NULL DEFAULT '',
    keeper_error text NOT NULL DEFAULT '',
    last_seen    timestamptz               -- when it was last connected with its keeper reachable
) WITH (fillfactor = 50);

-- A daemon that dies cannot clear its links, so a link counts only while its daemon renews last_seen.
CREATE FUNCTION forge.host_present(h forge.hosts) RETURNS boolean LANGUAGE sql
RETURN coalesce(h.link IS NOT NULL AND h.keeper_error = '' AND h.last_seen > coordination.clock() - interval '10 s', false);

CREATE TABLE forge.environments (
    name       text COLLATE "C" PRIMARY KEY CHECK (name ~ '^[a-z0-9][a-z0-9._-]{0,63}/[a-z0-9][a-z0-9._-]{0,63}$'),
    settings   jsonb NOT NULL,
    set_by     text NOT NULL,
    set_at     timestamptz NOT NULL DEFAULT coordination.clock(),
    deleted    boolean NOT NULL DEFAULT false, -- the row stays, so that decisions go on counting if the name is used again
    live       text COLLATE "C",               -- the rollout that was decided last
    followed   text NOT NULL DEFAULT ''        -- the channel and its seq that `follow` has dealt with
);

--   waiting -> running -> live | reverted | failed
--      +-> superseded | refused | aborted
CREATE TABLE forge.rollouts (
    id              text COLLATE "C" PRIMARY KEY CHECK (length(id) = 26), -- ULID
    ordinal         bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
    environment     text COLLATE "C" NOT NULL REFERENCES forge.environments,
    action          text NOT NULL CHECK (action IN ('deploy', 'rollback', 'restart', 'stop')),
    project         text COLLATE "C" NOT NULL,
    version         text COLLATE "C",          -- NULL for a stop, as the next two
    instance        text COLLATE "C",          -- the rollout that first started these processes
    revision        jsonb,
    selector        text[] NOT NULL,           -- the labels of its hosts
    policy          jsonb NOT NULL,
    undoes          text COLLATE "C",          -- of a rollback: the rollout that was live
    requested_by    text NOT NULL,
    idempotency_key text CHECK (length(idempotency_key) BETWEEN 1 AND 128),
    request         text NOT NULL DEFAULT '',  -- what was asked, to recognise a repetition
    requested_at    timestamptz NOT NULL DEFAULT coordination.clock(),
    aborted_by      text,
    state           text NOT NULL DEFAULT 'waiting'
                    CHECK (state IN ('waiting', 'running', 'live', 'reverted', 'failed', 'superseded', 'refused', 'aborted')),
    progress        jsonb NOT NULL DEFAULT '{}', -- phase, hosts, prior rollout, reason
    number          bigint,                    -- of its decision, rising within the environment
    finished_at     timestamptz,
    CONSTRAINT rollouts_requested_once UNIQUE (requested_by, idempotency_key),
    CONSTRAINT rollouts_decided_once UNIQUE (environment, number),
    CHECK ((number IS NOT NULL) = (state = 'live'))
);
CREATE UNIQUE INDEX rollouts_one_in_flight ON forge.rollouts (environment) WHERE state = 'running';
CREATE INDEX rollouts_open ON forge.rollouts (environment) WHERE finished_at IS NULL;
CREATE INDEX rollouts_history ON forge.rollouts (environment, ordinal);
CREATE INDEX rollouts_undoing ON forge.rollouts (undoes) WHERE undoes IS NOT NULL;

CREATE TABLE forge.rollout_receipts (
    rollout_id text COLLATE "C" PRIMARY KEY REFERENCES forge.rollouts,
    receipt    jsonb NOT NULL
);
CREATE TRIGGER rollout_receipts_immutable BEFORE UPDATE OR DELETE OR TRUNCATE ON forge.rollout_receipts
    FOR EACH STATEMENT EXECUTE FUNCTION forge.deploy_receipt_immutable();
ALTER TABLE forge.rollout_receipts ENABLE ALWAYS TRIGGER rollout_receipts_immutable;

-- What is wanted of one host about one environment, and what it reports. The halves are two tables because each is
-- written for many hosts at once, by different daemons, and shared rows would deadlock.
CREATE SEQUENCE forge.order_stamps;
CREATE TABLE forge.host_orders (
    environment text COLLATE "C" NOT NULL,
    host        text COLLATE "C" NOT NULL,
    wanted      jsonb NOT NULL,
    generation  bigint NOT NULL DEFAULT coordination.fenced_generation(),
    epoch       bigint NOT NULL DEFAULT coordination.fenced_epoch(),
    seq         bigint NOT NULL DEFAULT nextval('forge.order_stamps'),
    stamped_at  timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (host, environment)
) WITH (fillfactor = 50);

-- No foreign key names the environment: after a restore, a host may run one that the database has never heard of.
CREATE TABLE forge.host_reports (
    environment text COLLATE "C" NOT NULL,
    host        text COLLATE "C" NOT NULL REFERENCES forge.hosts ON DELETE CASCADE,
    report      jsonb NOT NULL,
    reported_at timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (host, environment)
) WITH (fillfactor = 50);

-- The rollout that a rollback returns to: the latest live one of another revision that was not rolled back itself.
CREATE FUNCTION forge.rollback_target(p_environment text) RETURNS text LANGUAGE sql STABLE
RETURN (SELECT r.id FROM forge.environments e JOIN forge.rollouts live ON live.id = e.live JOIN forge.rollouts r ON r.environment = e.name
         WHERE e.name = p_environment AND r.state = 'live' AND r.action <> 'stop' AND r.revision->>'id' IS DISTINCT FROM live.revision->>'id'
           AND NOT EXISTS (SELECT FROM forge.rollouts undo JOIN forge.rollouts bad ON bad.id = undo.undoes
                            WHERE undo.environment = e.name AND undo.state = 'live' AND undo.number > r.number AND bad.revision->>'id' = r.revision->>'id')
         ORDER BY r.number DESC LIMIT 1);

-- A release is also needed while an environment runs it, deploys it, or would roll back to it.
ALTER FUNCTION forge.release_needed RENAME TO release_needed_by_channel;
CREATE FUNCTION forge.release_needed(p_project text, p_version text, p_rollback boolean) RETURNS text LANGUAGE sql STABLE
RETURN coalesce(
  (SELECT format(CASE WHEN r.id = e.live THEN 'environment %s runs it' WHEN r.finished_at IS NULL THEN 'it is being deployed to %s'
                      ELSE 'a rollback of environment %s would return to it' END, e.name)
     FROM forge.environments e JOIN forge.rollouts r ON r.environment = e.name
    WHERE NOT e.deleted AND (r.project, r.version) = (p_project, p_version)
      AND (r.id = e.live OR r.finished_at IS NULL OR p_rollback AND r.id = forge.rollback_target(e.name))
    ORDER BY r.id = e.live DESC LIMIT 1),
  forge.release_needed_by_channel(p_project, p_version, p_rollback));
CREATE TRIGGER rollouts_release_exists BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.version IS NOT NULL AND NEW.state = 'waiting') EXECUTE FUNCTION forge.promotions_release_exists();

-- FY601: an illegal change of state. An abort that has committed keeps the rollout from going live.
-- +goose StatementBegin
CREATE FUNCTION forge.rollouts_moved() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  edge text := CASE TG_OP WHEN 'INSERT' THEN '' ELSE OLD.state END || '>' || NEW.state;
BEGIN
  IF edge NOT IN ('>waiting', '>refused', 'waiting>waiting', 'waiting>running', 'waiting>superseded', 'waiting>refused', 'waiting>aborted',
                  'running>running', 'running>live', 'running>reverted', 'running>failed') OR NEW.state = 'live' AND NEW.aborted_by IS NOT NULL THEN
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
CREATE TRIGGER rollouts_moved BEFORE INSERT OR UPDATE OF state ON forge.rollouts FOR EACH ROW EXECUTE FUNCTION forge.rollouts_moved();

-- +goose StatementBegin
CREATE FUNCTION forge.service_event() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_TABLE_NAME = 'environments' THEN
    INSERT INTO forge.outbox (kind, data)
    VALUES (CASE WHEN NEW.deleted THEN 'environment.deleted' ELSE 'environment.configured' END, jsonb_build_object('subject', 'environment/' || NEW.name));
  ELSIF TG_OP = 'DELETE' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('host.removed', jsonb_build_object('subject', 'host/' || OLD.name));
  ELSE
    INSERT INTO forge.outbox (kind, data) VALUES (
      CASE WHEN NEW.labels <> coalesce(OLD.labels, '{}') THEN 'host.labelled' WHEN NEW.link IS NULL THEN 'host.disconnected' ELSE 'host.connected' END,
      jsonb_build_object('subject', 'host/' || NEW.name, 'labels', NEW.labels));
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER environments_event AFTER INSERT OR UPDATE OF settings, deleted ON forge.environments FOR EACH ROW EXECUTE FUNCTION forge.service_event();
CREATE TRIGGER hosts_added AFTER INSERT OR DELETE ON forge.hosts FOR EACH ROW EXECUTE FUNCTION forge.service_event();
CREATE TRIGGER hosts_changed AFTER UPDATE OF labels, link ON forge.hosts
    FOR EACH ROW WHEN (NEW.labels <> OLD.labels OR NEW.link IS DISTINCT FROM OLD.link) EXECUTE FUNCTION forge.service_event();

CREATE TRIGGER environments_leader_columns BEFORE UPDATE OF live, followed ON forge.environments
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER rollouts_leader_columns BEFORE UPDATE OF state, progress, number ON forge.rollouts
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER rollouts_leader_rows BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.state <> 'waiting') EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER rollout_receipts_leader_rows BEFORE INSERT ON forge.rollout_receipts
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER host_orders_leader_columns BEFORE INSERT OR UPDATE OR DELETE ON forge.host_orders
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');

GRANT SELECT, INSERT, DELETE, UPDATE (labels, link, node, build, keeper_error, last_seen) ON forge.hosts TO forgeyard_app;
GRANT SELECT, INSERT (name, settings, set_by), UPDATE (settings, set_by, set_at, deleted, live, followed) ON forge.environments TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (aborted_by, state, progress, number) ON forge.rollouts TO forgeyard_app;
GRANT SELECT, INSERT ON forge.rollout_receipts TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE, DELETE ON forge.host_orders, forge.host_reports TO forgeyard_app;
GRANT USAGE ON SEQUENCE forge.order_stamps TO forgeyard_app;
