-- The maintenance of an environment. It is apart from the settings, so that storing those does not end it.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.environments
    ADD COLUMN maintenance jsonb, -- NULL unless the environment is in maintenance
    ADD COLUMN maintenance_page text,
    ADD COLUMN past_maintenance jsonb; -- when the last ones began and ended, for the gates of channels
GRANT UPDATE (maintenance, maintenance_page, past_maintenance) ON forge.environments TO forgeyard_app;
