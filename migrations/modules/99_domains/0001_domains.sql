-- Domains, and what is known of their certificates. Chains and keys are stored secrets of the kinds 'certificate' and
-- 'issuer'. A daemon accepts domains only once feature version 4 is active. Role 3 is the DeploymentCoordinator.

-- +goose Up

-- The rows follow the environments' settings. The primary key gives each name one owner.
CREATE TABLE forge.domains (
    name        text COLLATE "C" PRIMARY KEY,
    environment text COLLATE "C" NOT NULL,
    tls         text NOT NULL CHECK (tls IN ('auto', 'own', 'none')),
    since       timestamptz NOT NULL DEFAULT coordination.clock()
);
CREATE INDEX domains_of_environment ON forge.domains (environment);

-- +goose StatementBegin
CREATE FUNCTION forge.claim_domains() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  wanted jsonb := CASE WHEN NEW.deleted THEN '[]' ELSE coalesce(NEW.settings->'domains', '[]') END;
  mode text := coalesce(NEW.settings->>'tls', 'auto');
BEGIN
  DELETE FROM forge.domains WHERE environment = NEW.name AND (NOT wanted ? name OR tls <> mode);
  INSERT INTO forge.domains (name, environment, tls)
  SELECT w.name, NEW.name, mode FROM jsonb_array_elements_text(wanted) w(name)
   WHERE NOT EXISTS (SELECT FROM forge.domains d WHERE d.name = w.name AND d.environment = NEW.name) ORDER BY 1;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER claim_domains AFTER INSERT OR UPDATE OF settings, deleted ON forge.environments FOR EACH ROW EXECUTE FUNCTION forge.claim_domains();

CREATE TABLE forge.own_certificates (
    name        text COLLATE "C" PRIMARY KEY, -- a domain, or a wildcard
    certificate jsonb NOT NULL                -- roles/service/model.Certificate
);

-- A row outlives its domain, so that a name which comes back keeps its certificate and its backoff.
CREATE TABLE forge.issuances (
    name  text COLLATE "C" PRIMARY KEY,
    state jsonb NOT NULL -- record.Issuance
);

-- The public halves of the issuer's keys: the ACME account's thumbprint, and the certificate that signs names below localhost.
CREATE TABLE forge.issuer_keys (
    name   text COLLATE "C" PRIMARY KEY,
    public text NOT NULL
);

-- +goose StatementBegin
CREATE FUNCTION forge.issuance_judged() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  failed boolean := NEW.state ? 'alarm';
BEGIN
  PERFORM forge.report_condition('certificate/' || NEW.name, 0, failed, jsonb_build_object(
            'kind', CASE WHEN failed THEN 'certificate.failed' ELSE 'certificate.mended' END, 'project', split_part(d.environment, '/', 1),
            'subject', NEW.name, 'cause', NEW.state->>'error', 'link', '/console/environments/' || d.environment))
     FROM forge.domains d WHERE d.name = NEW.name;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER issuance_judged AFTER INSERT OR UPDATE ON forge.issuances FOR EACH ROW EXECUTE FUNCTION forge.issuance_judged();

CREATE TRIGGER issuances_leader_columns BEFORE INSERT OR UPDATE ON forge.issuances
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');
CREATE TRIGGER issuer_keys_leader_columns BEFORE INSERT OR UPDATE ON forge.issuer_keys
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('3');

GRANT SELECT, INSERT, DELETE ON forge.domains TO forgeyard_app;
GRANT SELECT, INSERT, DELETE, UPDATE (certificate) ON forge.own_certificates TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (state) ON forge.issuances TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (public) ON forge.issuer_keys TO forgeyard_app;
