-- A host's last measurement of its processes' CPU and memory. An older daemon does not renew it, so it is current only while
-- usage_link is the host's link.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.hosts ADD COLUMN usage jsonb, ADD COLUMN usage_link text;
GRANT UPDATE (usage, usage_link) ON forge.hosts TO forgeyard_app;
