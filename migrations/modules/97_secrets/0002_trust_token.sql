-- A random value for each time that an agent becomes trusted. No earlier job on that agent can have known it, so it
-- separates the agent's new caches from those that such a job could change. Agents that are trusted already have none.

-- +goose Up
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.trusted_agents ADD COLUMN token text NOT NULL DEFAULT '';
