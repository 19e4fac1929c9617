-- The fleet's own backup. The row exists once a backup is set up, which needs feature version 7.

-- +goose Up

CREATE TABLE forge.fleet_backup (
    singleton     boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    repository    text NOT NULL,  -- its credentials are a stored secret
    keep_all      boolean NOT NULL,
    site          text NOT NULL,  -- the server and database that are meant; a copy of this database takes no backup
    folder        bytea NOT NULL, -- the operator's folder, under a key that no daemon has
    folder_key    text NOT NULL,  -- identifies that key
    folder_digest text NOT NULL,

    due_at        timestamptz NOT NULL DEFAULT coordination.clock(),
    requested     bigint NOT NULL DEFAULT 0, -- counts the requests for a backup
    served        bigint NOT NULL DEFAULT 0, -- the value of requested when the last finished attempt began
    options       jsonb NOT NULL DEFAULT '{}', -- of the requests that are not served

    attempt       bigint NOT NULL DEFAULT 0, -- only rises, and fences the result of an earlier attempt
    token         text NOT NULL DEFAULT '',  -- random for each attempt, whose dump must contain it
    node          text NOT NULL DEFAULT '',
    lease_until   timestamptz,               -- until then no other attempt begins, and no collection deletes

    set_up_at     timestamptz NOT NULL DEFAULT coordination.clock(),
    results       jsonb NOT NULL DEFAULT '{}'
);
GRANT SELECT, INSERT, UPDATE (repository, keep_all, site, folder, folder_key, folder_digest, due_at, requested, served, options,
    attempt, token, node, lease_until, set_up_at, results) ON forge.fleet_backup TO forgeyard_app;
