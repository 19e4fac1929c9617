-- Each change of an access rule or of maintenance gets an edition. After a restore of the database, a host compares
-- editions to find out whether its own rules are newer. The generation ranks every later change above all lost ones.

-- +goose Up
SET LOCAL lock_timeout = '30s';

ALTER TABLE forge.environments
    ADD COLUMN access_edition jsonb,
    ADD COLUMN maintenance_edition jsonb;
GRANT UPDATE (access_edition, maintenance_edition) ON forge.environments TO forgeyard_app;

CREATE FUNCTION forge.next_edition(edition jsonb) RETURNS jsonb LANGUAGE sql STABLE
RETURN jsonb_build_object('generation', (SELECT generation FROM coordination.cluster), 'number', coalesce((edition->>'number')::bigint, 0) + 1);

-- +goose StatementBegin
CREATE FUNCTION forge.number_rule_changes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NEW.settings->'access' IS DISTINCT FROM OLD.settings->'access' THEN
    NEW.access_edition := forge.next_edition(OLD.access_edition);
  END IF;
  IF NEW.maintenance IS DISTINCT FROM OLD.maintenance THEN
    NEW.maintenance_edition := forge.next_edition(OLD.maintenance_edition);
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER environments_number_rules BEFORE INSERT OR UPDATE OF settings, maintenance ON forge.environments
    FOR EACH ROW EXECUTE FUNCTION forge.number_rule_changes();

-- A change of the password is a change of the access rule that names it.
-- +goose StatementBegin
CREATE FUNCTION forge.number_password_changes() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  UPDATE forge.environments SET access_edition = forge.next_edition(access_edition)
   WHERE name = NEW.scope AND settings->'access'->>'password_secret' = NEW.name;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER secrets_number_passwords AFTER INSERT OR UPDATE OF version, removed ON forge.secrets
    FOR EACH ROW WHEN (NEW.kind = 'environment') EXECUTE FUNCTION forge.number_password_changes();
