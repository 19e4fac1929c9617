-- Why a person has cancelled a build. An older coordinator ignores the column, and names only the person.

-- +goose Up
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.builds ADD COLUMN cancel_reason text;
GRANT UPDATE (cancel_reason) ON forge.builds TO forgeyard_app;
