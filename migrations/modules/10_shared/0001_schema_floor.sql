-- The oldest build that may run on this database. Expand migrations never raise it; a contract step does.

-- +goose Up
CREATE TABLE coordination.schema_floor (
    module       text   PRIMARY KEY,
    version      bigint NOT NULL CHECK (version > 0), -- a build must have at least this version of the module
    oldest_build text   NOT NULL                      -- the first build that has it, for the error message
);
GRANT SELECT ON coordination.schema_floor TO forgeyard_app;
