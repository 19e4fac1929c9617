-- The console's public name. A daemon writes these rows only once feature version 10 is active. The name itself is a row of
-- forge.domains with the environment '_fleet/console', which no real environment can have.

-- +goose Up

-- Each daemon that has the setting says here how the hosts' proxies reach it.
CREATE TABLE forge.console_daemons (
    node   text COLLATE "C" PRIMARY KEY,
    name   text COLLATE "C" NOT NULL,
    daemon jsonb NOT NULL -- wire.Daemon
);
GRANT SELECT, INSERT, UPDATE (name, daemon), DELETE ON forge.console_daemons TO forgeyard_app;

-- The console has neither a project nor an environment's page.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.issuance_judged() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  failed boolean := NEW.state ? 'alarm';
BEGIN
  PERFORM forge.report_condition('certificate/' || NEW.name, 0, failed, jsonb_build_object(
            'kind', CASE WHEN failed THEN 'certificate.failed' ELSE 'certificate.mended' END, 'project', split_part(e.name, '/', 1),
            'subject', NEW.name, 'cause', NEW.state->>'error', 'link', '/console/environments/' || e.name))
     FROM forge.domains d, LATERAL (SELECT nullif(d.environment, '_fleet/console')) e(name) WHERE d.name = NEW.name;
  RETURN NULL;
END $$;
-- +goose StatementEnd
