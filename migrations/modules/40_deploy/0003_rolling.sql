-- The rolling lane: the image that a target authorises, and the steps that replace the nodes.

-- +goose Up
ALTER TABLE forge.deploy_targets
    ADD COLUMN image     text CHECK (image ~ '^sha256:[0-9a-f]{64}$'),
    ADD COLUMN paused_by text CHECK (length(paused_by) <= 128);

-- A row is stored before its step begins and never changes. The newest row says what a new epoch must resume.
CREATE TABLE forge.rolling_steps (
    deployment_id text COLLATE "C" NOT NULL REFERENCES forge.deployments,
    seq           integer NOT NULL CHECK (seq > 0),
    node          text NOT NULL,
    name          text NOT NULL,
    action        text NOT NULL CHECK (length(action) <= 32),
    previous      text NOT NULL,                  -- the image that the node ran before
    was_drained   boolean NOT NULL,               -- by an operator; it then stays drained
    outcome       text NOT NULL,                  -- '' until it is known
    code          text NOT NULL,                  -- '' unless the node's replacement failed
    cause         text NOT NULL CHECK (length(cause) <= 4096),
    epoch         bigint NOT NULL DEFAULT coordination.fenced_epoch(),
    at            timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (deployment_id, seq)
);
CREATE TRIGGER rolling_steps_leader_columns BEFORE INSERT ON forge.rolling_steps
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');

GRANT UPDATE (paused_by) ON forge.deploy_targets TO forgeyard_app;
GRANT SELECT, INSERT ON forge.rolling_steps TO forgeyard_app;
