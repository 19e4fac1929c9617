-- Why the coordinator cannot go on with an environment, so that every daemon can show it. Older daemons store nothing here.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- There is no foreign key: a locked row of forge.environments may be the very failure.
CREATE TABLE forge.environment_failures (
    environment text COLLATE "C" NOT NULL,
    loop        text COLLATE "C" NOT NULL, -- rollouts or tasks
    job         text COLLATE "C" NOT NULL, -- a side job, such as follow; otherwise ''
    error       text NOT NULL,
    epoch       bigint NOT NULL,
    PRIMARY KEY (environment, loop, job)
);
CREATE TRIGGER environment_failures_leader_rows BEFORE INSERT OR DELETE ON forge.environment_failures
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT SELECT, INSERT, DELETE ON forge.environment_failures TO forgeyard_app;
