-- Targets, deployments and receipts of the DeploymentCoordinator (role 3), and the guard that keeps
-- runs from bypassing the live admission modules. OWNERSHIP.md says who may write which column.

-- +goose Up

-- A request to make an artifact live. The newest 'live' target of kind 'modules' is what the fleet runs.
--
--   built -> deploying -> live | reverted | failed        kind 'modules'
--   built -> rolling   -> live | reverted | failed        kind 'image'
--   built -> superseded | needs_rolling_replace | refused
CREATE TABLE forge.deploy_targets (
    id              text COLLATE "C" PRIMARY KEY CHECK (length(id) = 26), -- ULID
    seq             bigint GENERATED ALWAYS AS IDENTITY UNIQUE,           -- decides which target is newest
    kind            text NOT NULL DEFAULT 'modules' CHECK (kind IN ('modules', 'image')),
    revision        text NOT NULL CHECK (revision ~ '^(sha256:[0-9a-f]{64})?$'), -- the artifact's digest; '': the empty set
    manifest_sha256 text NOT NULL CHECK (manifest_sha256 ~ '^(sha256:[0-9a-f]{64})?$'),
    repository      text NOT NULL CHECK (length(repository) <= 256),
    source_sha      text NOT NULL CHECK (length(source_sha) <= 64),
    build_id        text NOT NULL CHECK (length(build_id) <= 64),
    modules         text[] NOT NULL CHECK (cardinality(modules) <= 256),
    manifest        bytea CHECK (length(manifest) <= 1048576),
    rollback        boolean NOT NULL DEFAULT false,
    forced          boolean NOT NULL DEFAULT false,                       -- goes live without asking the nodes
    requested_by    text NOT NULL CHECK (length(requested_by) <= 128),
    idempotency_key text CHECK (length(idempotency_key) BETWEEN 1 AND 128),
    requested_at    timestamptz NOT NULL DEFAULT coordination.clock(),
    abort_requested_by text CHECK (length(abort_requested_by) <= 128),
    state           text NOT NULL DEFAULT 'built' CHECK (state IN
                    ('built', 'deploying', 'rolling', 'live', 'reverted', 'failed', 'superseded', 'needs_rolling_replace', 'refused')),
    code            text NOT NULL DEFAULT '' CHECK (length(code) <= 64),
    cause           text NOT NULL DEFAULT '' CHECK (length(cause) <= 4096),
    CONSTRAINT deploy_targets_requested_once UNIQUE (requested_by, idempotency_key),
    UNIQUE (id, state)
);
CREATE UNIQUE INDEX deploy_targets_one_in_flight ON forge.deploy_targets ((true)) WHERE state IN ('deploying', 'rolling');
CREATE INDEX deploy_targets_live ON forge.deploy_targets (seq) WHERE state = 'live' AND kind = 'modules';
CREATE INDEX deploy_targets_built ON forge.deploy_targets (seq) WHERE state = 'built';

-- The one attempt to deploy a target. The phase is stored before its calls are made.
CREATE TABLE forge.deployments (
    id              text COLLATE "C" PRIMARY KEY CHECK (length(id) = 26),
    target_id       text COLLATE "C" NOT NULL UNIQUE REFERENCES forge.deploy_targets,
    prior_revision  text NOT NULL,
    nodes           jsonb NOT NULL CHECK (jsonb_typeof(nodes) = 'array'), -- [{"node","incarnation","name"}], the canary first
    changed_modules text[] NOT NULL,
    phase           text NOT NULL CHECK (length(phase) <= 32),
    steps           jsonb NOT NULL DEFAULT '[]',                          -- [{"phase","at"}] so far
    generation      bigint NOT NULL DEFAULT coordination.fenced_generation(),
    epoch           bigint NOT NULL DEFAULT coordination.fenced_epoch(),  -- of the claim
    started_at      timestamptz NOT NULL DEFAULT coordination.clock(),
    expires_at      timestamptz NOT NULL                                  -- claim time plus token lifetime
);
CREATE INDEX deployments_open ON forge.deployments (id) WHERE phase <> 'done';

CREATE TABLE forge.deploy_receipts (
    deployment_id     text COLLATE "C" PRIMARY KEY REFERENCES forge.deployments,
    target_id         text COLLATE "C" NOT NULL UNIQUE,
    outcome           text NOT NULL CHECK (outcome IN ('live', 'reverted', 'failed')),
    build_id          text NOT NULL CHECK (length(build_id) <= 64),
    repository        text NOT NULL CHECK (length(repository) <= 256),
    source_sha        text NOT NULL CHECK (length(source_sha) <= 64),
    artifact_sha256   text NOT NULL CHECK (length(artifact_sha256) <= 71),
    manifest_sha256   text NOT NULL CHECK (length(manifest_sha256) <= 71),
    expected_nodes    jsonb NOT NULL CHECK (length(expected_nodes::text) <= 262144),
    node_outcomes     jsonb NOT NULL CHECK (length(node_outcomes::text) <= 262144), -- {"node id": "outcome"}
    canary_result     text NOT NULL CHECK (canary_result IN ('passed', 'failed', 'not_run', 'unknown')),
    changed_modules   text[] NOT NULL CHECK (cardinality(changed_modules) <= 512),
    push_to_live_ms   bigint CHECK ((push_to_live_ms IS NOT NULL) = (outcome = 'live')),
    failure_code      text CHECK (failure_code IN ('prepare_failed', 'canary_failed', 'apply_failed', 'verify_failed', 'commit_failed',
                      'membership_changed', 'timeout', 'decision_failed', 'aborted', 'coordinator_lost', 'expired')),
    rollback_verified boolean,
    forced            boolean NOT NULL,
    epoch             bigint,                                             -- of the decision; NULL when a participant ended it
    started_at        timestamptz NOT NULL,
    completed_at      timestamptz NOT NULL,
    CHECK ((failure_code IS NULL) = (outcome = 'live') AND (rollback_verified IS NULL) = (outcome = 'live')),
    CHECK (outcome <> 'reverted' OR rollback_verified),
    FOREIGN KEY (target_id, outcome) REFERENCES forge.deploy_targets (id, state)
);

-- +goose StatementBegin
CREATE FUNCTION forge.deploy_receipt_immutable() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'deployment receipts are immutable: % is refused', TG_OP USING ERRCODE = 'insufficient_privilege';
END $$;
-- +goose StatementEnd
CREATE TRIGGER deploy_receipts_immutable BEFORE UPDATE OR DELETE OR TRUNCATE ON forge.deploy_receipts
    FOR EACH STATEMENT EXECUTE FUNCTION forge.deploy_receipt_immutable();
ALTER TABLE forge.deploy_receipts ENABLE ALWAYS TRIGGER deploy_receipts_immutable;

-- deploy_target_moved refuses an illegal change of state, and writes the event of a legal one.
-- +goose StatementBegin
CREATE FUNCTION forge.deploy_target_moved() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT (TG_OP = 'INSERT' AND NEW.state = 'built'
       OR TG_OP = 'UPDATE' AND (
          OLD.state = 'built' AND NEW.state IN ('superseded', 'needs_rolling_replace', 'refused')
       OR OLD.state = 'built' AND NEW.state = CASE NEW.kind WHEN 'image' THEN 'rolling' ELSE 'deploying' END
       OR OLD.state IN ('deploying', 'rolling') AND NEW.state IN ('live', 'reverted', 'failed'))) THEN
    RAISE EXCEPTION 'target % cannot go from % to %', NEW.id, coalesce(OLD.state, 'nothing'), NEW.state USING ERRCODE = 'check_violation';
  END IF;
  INSERT INTO forge.outbox (kind, data) VALUES ('deploy.' || NEW.state, jsonb_strip_nulls(jsonb_build_object(
    'subject', 'deploy/' || NEW.id, 'revision', NEW.revision, 'source_sha', NEW.source_sha, 'code', nullif(NEW.code, ''))));
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER deploy_targets_moved AFTER INSERT OR UPDATE OF state ON forge.deploy_targets
    FOR EACH ROW EXECUTE FUNCTION forge.deploy_target_moved();

-- +goose StatementBegin
CREATE FUNCTION forge.deploy_target_has_receipt() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM forge.deploy_receipts WHERE target_id = NEW.id) THEN
    RAISE EXCEPTION 'target % cannot be % without a receipt', NEW.id, NEW.state USING ERRCODE = 'check_violation';
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE CONSTRAINT TRIGGER deploy_targets_receipt AFTER UPDATE OF state ON forge.deploy_targets DEFERRABLE INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.state IN ('live', 'reverted', 'failed')) EXECUTE FUNCTION forge.deploy_target_has_receipt();

-- Aborting a target that was not claimed is the only move that needs no fence.
CREATE TRIGGER deploy_targets_leader_columns BEFORE UPDATE OF state, code, cause ON forge.deploy_targets
    FOR EACH ROW WHEN (NOT (OLD.state = 'built' AND NEW.state = 'refused' AND NEW.abort_requested_by IS NOT NULL))
    EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER deployments_leader_columns BEFORE INSERT OR UPDATE ON forge.deployments
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER deploy_receipts_leader_columns BEFORE INSERT ON forge.deploy_receipts
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');

-- deploy_conclude ends a deployment with its receipt. It returns false, and changes nothing, when the
-- deployment has ended already, or when it is to go live and an abort was requested.
-- +goose StatementBegin
CREATE FUNCTION forge.deploy_conclude(p_deployment text, p_outcome text, p_code text, p_cause text, p_nodes jsonb, p_canary text, p_verified boolean)
RETURNS boolean LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  t forge.deploy_targets;
  d forge.deployments;
  at timestamptz := coordination.clock();
  is_live boolean := p_outcome = 'live';
BEGIN
  SELECT * INTO d FROM forge.deployments WHERE id = p_deployment;
  UPDATE forge.deploy_targets SET state = p_outcome, code = p_code, cause = p_cause
   WHERE id = d.target_id AND state IN ('deploying', 'rolling') AND (NOT is_live OR abort_requested_by IS NULL)
  RETURNING * INTO t;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  INSERT INTO forge.deploy_receipts VALUES (
    d.id, t.id, p_outcome, t.build_id, t.repository, t.source_sha, t.revision, t.manifest_sha256, d.nodes, p_nodes, p_canary, d.changed_modules,
    CASE WHEN is_live THEN greatest(0, extract(epoch FROM at - t.requested_at) * 1000) END,
    nullif(p_code, ''), CASE WHEN NOT is_live THEN p_verified END, t.forced, coordination.fenced_epoch(), d.started_at, at);
  IF is_live AND NOT t.forced THEN
    UPDATE forge.deployments SET phase = 'finalize', steps = steps || jsonb_build_object('phase', 'finalize', 'at', at) WHERE id = d.id;
  ELSE
    UPDATE forge.deployments SET phase = 'done' WHERE id = d.id;
  END IF;
  INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
  VALUES (at, t.requested_by, 'deploy.conclude', 'deploy/' || t.id, p_outcome, concat_ws(' ', nullif(t.revision, ''), nullif(p_code, '')),
          coalesce((SELECT f.owner FROM coordination.fence f WHERE f.role = 3), ''), coalesce(coordination.fenced_epoch(), d.epoch));
  RETURN true;
END $$;
-- +goose StatementEnd

-- deploy_expire lets any participant fail a deployment whose tokens have expired. Without a quorum there
-- is no coordinator to do it, and the fleet would stay unready. The target's row lock orders it with
-- the coordinator's decision: exactly one of the two writes the receipt.
-- +goose StatementBegin
CREATE FUNCTION forge.deploy_expire(p_deployment text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  outer_fence text := current_setting('forgeyard.fence', true);
  ended boolean;
BEGIN
  PERFORM FROM forge.deployments d JOIN forge.deploy_targets t ON t.id = d.target_id
   WHERE d.id = p_deployment AND t.state = 'deploying' AND d.expires_at <= coordination.clock() FOR UPDATE OF t;
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  PERFORM set_config('forgeyard.fence', '3', true); -- the role without an epoch
  ended := forge.deploy_conclude(p_deployment, 'failed', 'expired', 'no coordinator decided within the token lifetime', '{}', 'unknown', false);
  PERFORM set_config('forgeyard.fence', coalesce(outer_fence, ''), true);
  RETURN ended;
END $$;
-- +goose StatementEnd

-- require_admission refuses a row that does not name the live revision while that revision has admission
-- modules. So a daemon that is older, or has not converged, is no way around them.
ALTER TABLE forge.runs ADD COLUMN admitted_by text;
-- +goose StatementBegin
CREATE FUNCTION forge.require_admission() RETURNS trigger LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
  live record;
BEGIN
  SELECT t.revision, t.modules INTO live FROM forge.deploy_targets t WHERE t.state = 'live' AND t.kind = 'modules' ORDER BY t.seq DESC LIMIT 1;
  IF FOUND AND NEW.admitted_by IS DISTINCT FROM live.revision THEN
    IF EXISTS (SELECT FROM unnest(live.modules) m WHERE starts_with(m, 'admission.')) THEN
      RAISE EXCEPTION 'the admission modules of the live revision % did not admit this row of %', live.revision, TG_TABLE_NAME USING ERRCODE = 'FY040';
    END IF;
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
-- AFTER, so that a repeated submission, which inserts nothing, is still answered.
CREATE TRIGGER runs_admitted AFTER INSERT ON forge.runs FOR EACH ROW EXECUTE FUNCTION forge.require_admission();

REVOKE ALL ON FUNCTION forge.deploy_expire(text), forge.deploy_conclude(text, text, text, text, jsonb, text, boolean) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION forge.deploy_expire(text), forge.deploy_conclude(text, text, text, text, jsonb, text, boolean) TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (abort_requested_by, state, code, cause) ON forge.deploy_targets TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (phase, steps) ON forge.deployments TO forgeyard_app;
GRANT SELECT, INSERT ON forge.deploy_receipts TO forgeyard_app;
