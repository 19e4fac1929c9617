-- The attempts of roles to read a user's file that have not returned. Older daemons neither store nor read them.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE TABLE forge.read_attempts (
    id          text COLLATE "C" PRIMARY KEY,
    role        smallint NOT NULL CHECK (role IN (3, 5)),
    digest      bytea NOT NULL, -- the SHA-256 of the file
    node        text NOT NULL,
    incarnation text NOT NULL,
    started_at  timestamptz NOT NULL DEFAULT coordination.clock()
);
CREATE INDEX read_attempts_by_file ON forge.read_attempts (role, digest);
CREATE TRIGGER read_attempts_of_rollouts BEFORE INSERT ON forge.read_attempts
    FOR EACH ROW WHEN (NEW.role = 3) EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER read_attempts_of_builds BEFORE INSERT ON forge.read_attempts
    FOR EACH ROW WHEN (NEW.role = 5) EXECUTE FUNCTION coordination.require_fence('5');
GRANT SELECT, INSERT, DELETE ON forge.read_attempts TO forgeyard_app;
