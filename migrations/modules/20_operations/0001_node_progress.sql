-- How far each node's Raft store has come, kept outside its data directory so that a restored copy is noticed.

-- +goose Up
CREATE TABLE coordination.node_progress (
    node        text COLLATE "C" PRIMARY KEY,
    incarnation text   NOT NULL,
    founded     bigint NOT NULL, -- the generation at which the node's Raft history began
    boots       bigint NOT NULL,
    term        bigint NOT NULL,
    log_index   bigint NOT NULL
) WITH (fillfactor = 50);
GRANT SELECT, INSERT, UPDATE ON coordination.node_progress TO forgeyard_app;
