-- The fence of garbage collection. A collection holds an exclusive scope and no role, so coordination.fence has no row for it.

-- +goose Up

CREATE TABLE forge.collection_fence (
    singleton  boolean PRIMARY KEY DEFAULT true CHECK (singleton),
    generation bigint NOT NULL,
    epoch      bigint NOT NULL -- of the scope of the newest collection
);
GRANT SELECT, INSERT, UPDATE (generation, epoch) ON forge.collection_fence TO forgeyard_app;
