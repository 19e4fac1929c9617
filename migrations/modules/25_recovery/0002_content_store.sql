-- What a site remembers of its content store, and the orders that agents have refused.

-- +goose Up

CREATE TABLE coordination.content_store (
    singleton        boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    -- The cluster has had a store, so a place without a marker is a missing mount and not a new store.
    had_store        boolean NOT NULL DEFAULT false,
    -- In this generation a daemon may write this database's name into the store; 0: in none. Only a recovery that has
    -- found the store free passes the right on to the next generation.
    claim_generation bigint  NOT NULL
);
INSERT INTO coordination.content_store (claim_generation) SELECT coalesce((SELECT generation FROM coordination.cluster), 1);
GRANT SELECT, UPDATE (had_store, claim_generation) ON coordination.content_store TO forgeyard_app;

-- The last order that each agent refused because it has seen a later scheduler.
CREATE TABLE coordination.refused_orders (
    agent_id   text COLLATE "C" PRIMARY KEY,
    generation bigint NOT NULL,
    epoch      bigint NOT NULL,
    times      bigint NOT NULL DEFAULT 1 -- in a row under this generation and epoch; once is normal in a failover
);
GRANT SELECT, INSERT, UPDATE ON coordination.refused_orders TO forgeyard_app;
