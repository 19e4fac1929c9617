-- Homes, backups, restores and moves. Older daemons ignore these columns, so none is written before feature version 6.
-- Role 3 is the DeploymentCoordinator.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.environments
    ADD COLUMN home         jsonb, -- the host that holds the data, with a number that only rises
    ADD COLUMN home_request jsonb, -- the last choice of a home by a person
    ADD COLUMN last_backup  jsonb, -- the newest complete snapshot, with its repository
    ADD COLUMN snapshots    jsonb; -- what that repository held afterwards, so that it can be listed when the home is lost

-- A restore or a move is stored as a restart with this column, because it says nothing about the version that it starts.
ALTER TABLE forge.rollouts ADD COLUMN restore jsonb;

CREATE TRIGGER environments_leader_data BEFORE UPDATE OF home, last_backup, snapshots ON forge.environments
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT UPDATE (home, home_request, last_backup, snapshots) ON forge.environments TO forgeyard_app;
