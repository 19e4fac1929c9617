-- What a fleet needs in order to report its own failures. Role 2 is the ReleaseCoordinator. Older builds ignore all of this.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- The findings of doctor that people have been told of, and that have not ended. A row is written with its notification.
CREATE TABLE forge.fleet_alarms (
    code    text COLLATE "C" NOT NULL,
    subject text COLLATE "C" NOT NULL,
    finding jsonb NOT NULL, -- cluster/health.Finding
    told_at timestamptz NOT NULL,
    PRIMARY KEY (code, subject)
);
CREATE TRIGGER fleet_alarms_leader_columns BEFORE INSERT OR DELETE ON forge.fleet_alarms
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');
GRANT SELECT, INSERT, DELETE ON forge.fleet_alarms TO forgeyard_app;

-- When the certificate of a host's last link expires. An older daemon does not update it, so it is void if the host was seen later.
ALTER TABLE forge.hosts ADD COLUMN certificate_expires timestamptz;
GRANT UPDATE (certificate_expires) ON forge.hosts TO forgeyard_app;
