-- The time of a webhook's next attempt is stored, so that a new coordinator honours a receiver's Retry-After.

-- +goose Up
ALTER TABLE forge.publications ADD COLUMN retry_at timestamptz;
GRANT UPDATE (retry_at) ON forge.publications TO forgeyard_app;
