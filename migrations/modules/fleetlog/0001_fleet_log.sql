-- The continuous backup of the server that has this database and those of the applications. The row exists only for
-- such a server, and not before feature version 13.

-- +goose Up

CREATE TABLE forge.fleet_log (
    singleton boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    state     jsonb NOT NULL -- the key of its history is a stored secret
);
CREATE TRIGGER fleet_log_leader_rows BEFORE INSERT OR UPDATE ON forge.fleet_log
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT SELECT, INSERT, UPDATE (state) ON forge.fleet_log TO forgeyard_app;
