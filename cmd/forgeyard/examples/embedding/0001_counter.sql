-- +goose Up
CREATE SCHEMA counter;
CREATE TABLE counter.ticks (
    epoch bigint PRIMARY KEY DEFAULT coordination.fenced_epoch(), -- taken from the transaction's fence
    node  text   NOT NULL,
    count bigint NOT NULL DEFAULT 1
);

-- Refuse a write by anyone who has not passed the fence of role 128.
CREATE TRIGGER fenced BEFORE INSERT OR UPDATE OR DELETE ON counter.ticks
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('128');

GRANT USAGE ON SCHEMA counter TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE ON counter.ticks TO forgeyard_app;
