-- The variables of `forgeyard env var`. A daemon writes them only once feature version 10 is active.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- There is no foreign key, because the first `forgeyard ship` may need variables before it has created the environment.
CREATE TABLE forge.variables (
    environment text COLLATE "C" PRIMARY KEY,
    variables   jsonb NOT NULL
);
GRANT SELECT, INSERT, UPDATE (variables), DELETE ON forge.variables TO forgeyard_app;

-- A change stays in its rollout's row, and reaches forge.variables only when that rollout goes live.
ALTER TABLE forge.rollouts ADD COLUMN variable_change jsonb;

-- A proposed version belongs to such a rollout. It is not the secret's value, and no other rollout takes it.
ALTER TABLE forge.secret_versions ADD COLUMN proposed boolean NOT NULL DEFAULT false;
GRANT UPDATE (proposed) ON forge.secret_versions TO forgeyard_app;

-- FY610: a rollout has been requested, or the variables have changed, since the caller read them.
-- +goose StatementBegin
CREATE FUNCTION forge.lock_variables(p_environment text, p_ordinal bigint, p_variables jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
  PERFORM FROM forge.environments WHERE name = p_environment FOR NO KEY UPDATE;
  PERFORM forge.lock_secrets(); -- This lock also covers an environment that has no row yet.
  IF EXISTS (SELECT FROM forge.rollouts WHERE environment = p_environment AND ordinal > p_ordinal)
     OR p_variables <> coalesce((SELECT variables FROM forge.variables WHERE environment = p_environment), '{}') THEN
    RAISE EXCEPTION 'environment % has changed', p_environment USING ERRCODE = 'FY610';
  END IF;
END $$;
-- +goose StatementEnd

-- A change of variables chooses its own versions of secrets, so that it does not apply values which wait for a restart.
-- +goose StatementBegin
CREATE FUNCTION forge.pin_instance_secrets() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  NEW.revision := NEW.revision - 'stored_secrets';
  IF NEW.variable_change ? 'versions' THEN
    NEW.revision := NEW.revision || jsonb_build_object('stored_secrets',
      jsonb_build_object('instance', NEW.instance, 'versions', NEW.variable_change->'versions'));
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
-- Triggers fire in the order of their names, so this one overrides rollouts_fix_secrets.
CREATE TRIGGER rollouts_pin_secrets BEFORE INSERT ON forge.rollouts
    FOR EACH ROW WHEN (NEW.variable_change IS NOT NULL) EXECUTE FUNCTION forge.pin_instance_secrets();

-- +goose StatementBegin
CREATE FUNCTION forge.forget_variables() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM forge.variables WHERE environment = NEW.name;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER forget_variables AFTER UPDATE OF deleted ON forge.environments
    FOR EACH ROW WHEN (NEW.deleted AND NOT OLD.deleted) EXECUTE FUNCTION forge.forget_variables();
