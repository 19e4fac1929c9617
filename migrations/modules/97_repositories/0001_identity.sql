-- Which repository a name stood for at its forge. Older daemons ignore this column.

-- +goose Up

-- Each table is changed in a migration of its own, so that no lock is held while another is awaited.
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.repositories ADD COLUMN forge_id text NOT NULL DEFAULT ''; -- '': not known, or the forge has no ids
CREATE TRIGGER repositories_leader_identity BEFORE UPDATE OF forge_id ON forge.repositories
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('5');
GRANT UPDATE (forge_id) ON forge.repositories TO forgeyard_app;
