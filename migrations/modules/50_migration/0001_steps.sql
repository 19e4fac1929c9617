-- The progress of backfills and contract steps. Role 4 is the MigrationCoordinator.

-- +goose Up
CREATE TABLE coordination.migration_steps (
    name         text COLLATE "C" PRIMARY KEY CHECK (length(name) BETWEEN 1 AND 128),
    requested_by text CHECK (length(requested_by) <= 128), -- who ran `migrate up`; a contract step waits for it
    last_key     text NOT NULL DEFAULT '',                 -- of a backfill's newest batch
    batches      bigint NOT NULL DEFAULT 0,
    rows_done    bigint NOT NULL DEFAULT 0,
    error        text NOT NULL DEFAULT '' CHECK (length(error) <= 4096), -- of the last try
    epoch        bigint,                                   -- of the last change by the coordinator
    finished_at  timestamptz
);
CREATE TRIGGER migration_steps_leader_columns BEFORE UPDATE OF last_key, batches, rows_done, error, epoch, finished_at ON coordination.migration_steps
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('4');

GRANT SELECT, INSERT (name, requested_by), UPDATE (requested_by, last_key, batches, rows_done, error, epoch, finished_at)
    ON coordination.migration_steps TO forgeyard_app;
