-- What a host tells the other hosts about its copies. An older daemon does not renew it, so it is recent only while
-- readiness_link is the host's link.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.hosts ADD COLUMN readiness jsonb, ADD COLUMN readiness_link text;
GRANT UPDATE (readiness, readiness_link) ON forge.hosts TO forgeyard_app;
