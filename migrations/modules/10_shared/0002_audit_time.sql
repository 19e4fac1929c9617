-- Audit records that waited on a node are looked up by their time, so that each is stored once.

-- +goose Up
CREATE INDEX audit_at ON coordination.audit (at);
