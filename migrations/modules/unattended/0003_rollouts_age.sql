-- Finds the environments with a rollout that is past retention. It has a transaction of its own, because a migration that locked
-- releases and rollouts together could deadlock with a running daemon.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE INDEX rollouts_age ON forge.rollouts (finished_at) INCLUDE (environment) WHERE finished_at IS NOT NULL;
