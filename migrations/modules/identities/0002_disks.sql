-- The free space that a host has reported. An older daemon does not renew it, so it counts only while disks_link is the host's link.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.hosts ADD COLUMN disks jsonb, ADD COLUMN disks_link text;
GRANT UPDATE (disks, disks_link) ON forge.hosts TO forgeyard_app;
