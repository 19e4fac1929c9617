-- Sources of builds that are stored as the changes to a base. An older collector would delete a base, so these tables
-- stay empty until feature version 4 is active.

-- +goose Up

-- The whole tree of one commit. The newest usable row of a repository is the base of its next build.
CREATE TABLE forge.source_bases (
    id            bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    repository_id bigint NOT NULL,                             -- no reference: the runs that need it may outlast the repository
    digest        bytea NOT NULL CHECK (length(digest) = 32),  -- of the tar in zstd
    listing       bytea NOT NULL CHECK (length(listing) = 32), -- of the list of its files, so that no mirror needs its commit
    submodules    text[] NOT NULL,                             -- whose files it has
    spent         bigint NOT NULL DEFAULT 0,                   -- bytes of the changed files that builds have stored against it
    damaged       boolean NOT NULL DEFAULT false
);
CREATE INDEX source_bases_of_repository ON forge.source_bases (repository_id, id);
CREATE INDEX source_bases_digest ON forge.source_bases USING hash (digest);
CREATE INDEX source_bases_listing ON forge.source_bases USING hash (listing);

-- A source, as forge.runs names it, that holds only changes.
CREATE TABLE forge.source_changes (
    digest    bytea PRIMARY KEY CHECK (length(digest) = 32),
    base_id   bigint NOT NULL REFERENCES forge.source_bases,
    needed_at timestamptz NOT NULL DEFAULT coordination.clock(), -- when it was packed, or last found to have a run
    whole     bytea CHECK (length(whole) = 32)                   -- the assembled source, once an older agent has needed it
);
CREATE INDEX source_changes_of_base ON forge.source_changes (base_id);
CREATE INDEX source_changes_age ON forge.source_changes (needed_at);
CREATE INDEX source_changes_whole ON forge.source_changes (whole) WHERE whole IS NOT NULL;

CREATE TRIGGER source_bases_leader_columns BEFORE INSERT OR UPDATE OR DELETE ON forge.source_bases
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('5');
CREATE TRIGGER source_changes_leader_columns BEFORE INSERT OR UPDATE OF base_id, needed_at OR DELETE ON forge.source_changes
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('5');
GRANT SELECT, INSERT, DELETE, UPDATE (spent, damaged) ON forge.source_bases TO forgeyard_app;
GRANT SELECT, INSERT, DELETE, UPDATE (base_id, needed_at, whole) ON forge.source_changes TO forgeyard_app;
