-- A certificate belongs to the project that had its name. The trigger keeps that true for older daemons too: they
-- replace a certificate whose key is gone.

-- +goose Up

-- The project that last gave a name up.
CREATE TABLE forge.former_domains (
    name    text COLLATE "C" PRIMARY KEY,
    project text COLLATE "C" NOT NULL
);

-- A name without a row was given up before this table existed, so its key may be any project's.
-- +goose StatementBegin
CREATE FUNCTION forge.keep_key_in_project() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF TG_OP = 'DELETE' THEN
    INSERT INTO forge.former_domains VALUES (OLD.name, split_part(OLD.environment, '/', 1)) ON CONFLICT (name) DO UPDATE SET project = excluded.project;
  ELSIF NOT EXISTS (SELECT FROM forge.former_domains WHERE (name, project) = (NEW.name, split_part(NEW.environment, '/', 1))) THEN
    PERFORM forge.lock_secrets();
    UPDATE forge.secrets SET removed = true WHERE (kind, scope) = ('certificate', NEW.name) AND name IN ('auto', 'order') AND NOT removed;
    DELETE FROM forge.secret_versions WHERE (kind, scope) = ('certificate', NEW.name) AND name IN ('auto', 'order');
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER keep_key_in_project AFTER INSERT OR DELETE ON forge.domains FOR EACH ROW EXECUTE FUNCTION forge.keep_key_in_project();

GRANT SELECT, INSERT, UPDATE (project) ON forge.former_domains TO forgeyard_app;
