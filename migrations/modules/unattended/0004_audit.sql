-- The audit log is never pruned, so its filters and the cluster's history need indexes.

-- +goose Up
SET LOCAL lock_timeout = '30s';

CREATE INDEX audit_of_cluster ON coordination.audit (seq) WHERE outcome = 'accepted' AND action LIKE 'cluster.%';
CREATE INDEX audit_action ON coordination.audit (action COLLATE "C", seq);
CREATE INDEX audit_actor ON coordination.audit (actor COLLATE "C", seq);
