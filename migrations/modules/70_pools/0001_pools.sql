-- Pools of agents. A pool is stored against the id of an agent's certificate, so it can be set before the agent first
-- connects, and nothing that the agent declares changes it. Older schedulers ignore this table, so a daemon writes it
-- only once feature version 3 is active.

-- +goose Up
CREATE TABLE forge.agent_pools (
    agent_id text COLLATE "C" PRIMARY KEY CHECK (length(agent_id) BETWEEN 1 AND 64),
    pool     text NOT NULL CHECK (pool ~ '^[a-z0-9][a-z0-9._-]{0,47}$')
);

-- The labels by which the scheduler matches an agent: first its pool, then its own, then whether it holds no secrets.
-- No agent or user can write a label that begins with "@".
CREATE FUNCTION forge.placement_labels(declared text[], pool text) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN CASE WHEN pool IS NULL THEN declared ELSE array_prepend('@pool=' || pool, declared) END
    || CASE WHEN 'forgeyard:secrets' = ANY (declared) THEN '{}'::text[] ELSE ARRAY['@no-secrets'] END;

-- An agent takes a job if it has all the job's labels, and the job asks for the agent's pool if it is in one.
CREATE FUNCTION forge.fits(job text[], placement text[]) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN job <@ placement AND (NOT starts_with(placement[1], '@pool=') OR placement[1] = ANY (job));

GRANT SELECT, INSERT, UPDATE (pool), DELETE ON forge.agent_pools TO forgeyard_app;
