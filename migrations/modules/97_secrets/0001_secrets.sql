-- Stored secrets, the versions that each instance of a service runs with, and trusted agents. Older daemons ignore
-- these tables, so a daemon writes them only once feature version 4 is active.

-- +goose Up

-- A row stays when its secret is removed, so that no version's number is used twice. Users set the kinds 'repository'
-- and 'environment'; any other kind belongs to a subsystem of the fleet.
CREATE TABLE forge.secrets (
    kind    text COLLATE "C" NOT NULL,
    scope   text COLLATE "C" NOT NULL,
    name    text COLLATE "C" NOT NULL,
    version bigint NOT NULL, -- the newest
    removed boolean NOT NULL DEFAULT false,
    set_by  text NOT NULL,
    set_at  timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (kind, scope, name)
);

CREATE TABLE forge.secret_versions (
    kind       text COLLATE "C" NOT NULL,
    scope      text COLLATE "C" NOT NULL,
    name       text COLLATE "C" NOT NULL,
    version    bigint NOT NULL,
    key_id     text COLLATE "C" NOT NULL,
    ciphertext bytea NOT NULL, -- AES-256-GCM with its nonce in front; the first four columns are its associated data
    PRIMARY KEY (kind, scope, name, version)
);
CREATE INDEX secret_versions_by_key ON forge.secret_versions (key_id);

CREATE TABLE forge.instance_secrets (
    environment text COLLATE "C" NOT NULL,
    instance    text COLLATE "C" NOT NULL,
    name        text COLLATE "C" NOT NULL,
    version     bigint NOT NULL,
    PRIMARY KEY (instance, name)
);
CREATE INDEX instance_secrets_by_version ON forge.instance_secrets (environment, name, version);

-- Like a pool, trust is stored against the id of an agent's certificate, and nothing that the agent declares changes it.
CREATE TABLE forge.trusted_agents (
    agent_id text COLLATE "C" PRIMARY KEY CHECK (length(agent_id) BETWEEN 1 AND 64)
);

-- Every change of secrets begins with this lock. Reads do not take it.
CREATE FUNCTION forge.lock_secrets() RETURNS void LANGUAGE sql
RETURN pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('forge.secrets', 0));

-- FY701: the daemon lacks a key that is in use. Under the lock, two daemons with different keys cannot both write first.
-- +goose StatementBegin
CREATE FUNCTION forge.require_secret_keys(held text[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM forge.lock_secrets();
  IF EXISTS (SELECT FROM forge.secret_versions WHERE key_id <> ALL (held)) THEN
    RAISE EXCEPTION 'the daemon lacks a key that is in use' USING ERRCODE = 'FY701';
  END IF;
END $$;
-- +goose StatementEnd

-- A new instance gets the newest versions, and one that exists keeps its own. A rollback by hand is the exception: an
-- old password may have been revoked, so it becomes a new instance if a newer version exists.
-- +goose StatementBegin
CREATE FUNCTION forge.fix_instance_secrets() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  chosen jsonb;
  newer  boolean;
BEGIN
  IF NEW.instance <> NEW.id AND (NEW.action <> 'rollback' OR NEW.requested_by = 'watch') THEN
    RETURN NEW;
  END IF;
  PERFORM forge.lock_secrets();
  SELECT jsonb_object_agg(n.name, coalesce(s.version, prior.version)), bool_or(s.version IS DISTINCT FROM prior.version AND s.version IS NOT NULL)
    INTO chosen, newer
    FROM jsonb_array_elements_text(NEW.revision->'service'->'secrets') AS n(name)
    LEFT JOIN forge.secrets s ON (s.kind, s.scope, s.name) = ('environment', NEW.environment, n.name) AND NOT s.removed
    LEFT JOIN forge.instance_secrets prior ON (prior.instance, prior.name) = (NEW.instance, n.name)
   WHERE s.version IS NOT NULL OR prior.version IS NOT NULL;
  IF newer THEN
    NEW.instance := NEW.id;
    INSERT INTO forge.instance_secrets SELECT NEW.environment, NEW.id, c.key, c.value::bigint FROM jsonb_each_text(chosen) c;
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER rollouts_fix_secrets BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.state = 'waiting' AND jsonb_typeof(NEW.revision->'service'->'secrets') = 'array') EXECUTE FUNCTION forge.fix_instance_secrets();

-- Every agent may take the jobs of a build that has a right to secrets. A trusted agent takes no others.
CREATE FUNCTION forge.placement_labels(declared text[], pool text, trusted boolean) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN CASE WHEN trusted THEN array_remove(forge.placement_labels(declared, pool), '@no-secrets') || ARRAY['@trusted']
            ELSE forge.placement_labels(declared, pool) END || ARRAY['@secret-right'];

CREATE OR REPLACE FUNCTION forge.fits(job text[], placement text[]) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN job <@ placement AND (NOT starts_with(placement[1], '@pool=') OR placement[1] = ANY (job))
   AND ('@trusted' <> ALL (placement) OR '@secret-right' = ANY (job));

GRANT SELECT, INSERT, UPDATE (version, removed, set_by, set_at) ON forge.secrets TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (key_id, ciphertext), DELETE ON forge.secret_versions TO forgeyard_app;
GRANT SELECT, INSERT ON forge.instance_secrets TO forgeyard_app;
GRANT SELECT, INSERT, DELETE ON forge.trusted_agents TO forgeyard_app;
