-- A rollback of a channel looks for failed promotions since the current one.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE INDEX promotions_failed ON forge.promotions (project, channel, seq) WHERE state = 'Failed';
