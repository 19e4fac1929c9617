-- A digest of the rights that a build's plan was last checked against. Older daemons ignore this column.

-- +goose Up
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.builds ADD COLUMN checked_rights text NOT NULL DEFAULT '';
CREATE TRIGGER builds_leader_checks BEFORE UPDATE OF checked_rights ON forge.builds
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('5');
GRANT UPDATE (checked_rights) ON forge.builds TO forgeyard_app;
