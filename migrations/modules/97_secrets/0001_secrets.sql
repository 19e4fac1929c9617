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

-- A rollout's revision says under "stored_secrets" which versions its instance runs with. A new instance gets the newest,
-- and one that exists keeps its own. A rollback by hand is the exception: an old password may have been revoked, so
-- it becomes a new instance if a newer version exists.
-- +goose StatementBegin
CREATE FUNCTION forge.fix_instance_secrets() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  prior    jsonb := '{}';
  versions jsonb;
BEGIN
  IF NEW.instance <> NEW.id THEN
    prior := coalesce((SELECT r.revision->'stored_secrets'->'versions' FROM forge.rollouts r
                        WHERE (r.environment, r.instance) = (NEW.environment, NEW.instance) AND r.state = 'live' LIMIT 1), '{}');
  END IF;
  versions := prior;
  IF NEW.state = 'waiting' AND (NEW.instance = NEW.id OR NEW.action = 'rollback' AND NEW.requested_by <> 'watch') THEN
    PERFORM forge.lock_secrets();
    SELECT prior || coalesce(jsonb_object_agg(s.name, s.version), '{}') INTO versions FROM forge.secrets s
     WHERE (s.kind, s.scope) = ('environment', NEW.environment) AND NOT s.removed AND NEW.revision->'service'->'secrets' ? s.name;
  END IF;
  IF versions <> prior THEN
    NEW.instance := NEW.id;
  END IF;
  NEW.revision := NEW.revision - 'stored_secrets';
  IF versions <> '{}' THEN
    NEW.revision := NEW.revision || jsonb_build_object('stored_secrets', jsonb_build_object('instance', NEW.instance, 'versions', versions));
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER rollouts_fix_secrets BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.revision->'service' ? 'secrets') EXECUTE FUNCTION forge.fix_instance_secrets();

-- Whether a rollout's instance runs with a version of a secret.
CREATE FUNCTION forge.runs_with(r forge.rollouts, name text, version bigint) RETURNS boolean LANGUAGE sql STABLE
RETURN coalesce(r.revision->'stored_secrets'->'versions'->name = to_jsonb(version), false);

-- Every agent may take the jobs of a build that has a right to secrets. A trusted agent takes no others.
CREATE FUNCTION forge.placement_labels(declared text[], pool text, trusted boolean) RETURNS text[] LANGUAGE sql IMMUTABLE
RETURN CASE WHEN trusted THEN array_remove(forge.placement_labels(declared, pool), '@no-secrets') || ARRAY['@trusted']
            ELSE forge.placement_labels(declared, pool) END || ARRAY['@secret-right'];

CREATE OR REPLACE FUNCTION forge.fits(job text[], placement text[]) RETURNS boolean LANGUAGE sql IMMUTABLE
RETURN job <@ placement AND (NOT starts_with(placement[1], '@pool=') OR placement[1] = ANY (job))
   AND ('@trusted' <> ALL (placement) OR '@secret-right' = ANY (job));

GRANT SELECT, INSERT, UPDATE (version, removed, set_by, set_at) ON forge.secrets TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (key_id, ciphertext), DELETE ON forge.secret_versions TO forgeyard_app;
GRANT SELECT, INSERT, DELETE ON forge.trusted_agents TO forgeyard_app;
