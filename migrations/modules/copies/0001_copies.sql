-- The previews that the daemons create and erase. No row exists before feature version 14.

-- +goose Up

-- A row outlasts its preview, so that a slow build cannot bring that back.
CREATE TABLE forge.copies (
    name     text COLLATE "C" PRIMARY KEY, -- that of the application's environment
    wanted   jsonb NOT NULL,
    progress jsonb NOT NULL DEFAULT '{}'
);
CREATE TRIGGER copies_leader_columns BEFORE UPDATE OF progress ON forge.copies
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
GRANT SELECT, INSERT (name, wanted), UPDATE (wanted, progress) ON forge.copies TO forgeyard_app;
