-- The name under which a release's image was shipped, so that people can tell versions apart.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.releases ADD COLUMN image_name text; -- as the client has stated it
