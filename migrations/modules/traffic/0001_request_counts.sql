-- The last hour's requests to each environment, by minute. Older daemons store no counts of their hosts.

-- +goose Up
SET LOCAL lock_timeout = '30s';

-- A minute takes over the row of the same minute of an earlier hour. So an environment has at most 60 rows, and nothing
-- needs to be pruned. No index has a column that changes, so that updates stay within their page.
CREATE TABLE forge.request_counts (
    environment text COLLATE "C" NOT NULL,
    slot        smallint NOT NULL CHECK (slot BETWEEN 0 AND 59),
    minute      timestamptz NOT NULL,
    requests    bigint NOT NULL,
    errors      bigint NOT NULL,           -- answers of 500 and above
    seconds     double precision NOT NULL, -- until the answers' headers, summed
    within      bigint[] NOT NULL,         -- the requests by their latency; see wire.LatencyBounds
    PRIMARY KEY (environment, slot)
) WITH (fillfactor = 50);
GRANT SELECT, INSERT, DELETE, UPDATE (minute, requests, errors, seconds, within) ON forge.request_counts TO forgeyard_app;

-- +goose StatementBegin
CREATE FUNCTION forge.forget_request_counts() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  DELETE FROM forge.request_counts WHERE environment = NEW.name;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER forget_request_counts AFTER UPDATE OF deleted ON forge.environments
    FOR EACH ROW WHEN (NEW.deleted <> OLD.deleted) EXECUTE FUNCTION forge.forget_request_counts();
