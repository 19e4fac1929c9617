-- Failover and restore of PostgreSQL: the witness, poolers, and the recovery of a database that lost commits.

-- +goose Up

-- A counter for each node, which it advances shortly after its commits. The WAL is a prefix, so a server that holds a
-- value holds every commit before it. Nodes remember the acknowledged values outside PostgreSQL and compare.
CREATE TABLE coordination.witness (
    node  text COLLATE "C" PRIMARY KEY,
    value bigint      NOT NULL,
    at    timestamptz NOT NULL
) WITH (fillfactor = 10);
GRANT SELECT, INSERT, UPDATE ON coordination.witness TO forgeyard_app;

-- Some managed services refuse the WAL functions. There the timeline is 0, and the witness alone decides.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION coordination.timeline() RETURNS integer
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  RETURN ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::integer;
EXCEPTION WHEN insufficient_privilege OR feature_not_supported OR object_not_in_prerequisite_state THEN
  RETURN 0;
END
$$;
-- +goose StatementEnd

-- assert_witness raises FY006 unless the database is of this generation and holds this value of the node's witness.
-- Zero asserts nothing.
-- +goose StatementBegin
CREATE FUNCTION coordination.assert_witness(p_node text, p_generation bigint, p_value bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
BEGIN
  IF p_generation <> 0 AND p_generation IS DISTINCT FROM (SELECT generation FROM coordination.cluster WHERE singleton)
     OR p_value > coalesce((SELECT value FROM coordination.witness WHERE node = p_node), 0) THEN
    RAISE EXCEPTION 'the database lacks witness % of generation % of node %', p_value, p_generation, p_node USING ERRCODE = 'FY006';
  END IF;
END
$$;
-- +goose StatementEnd

-- adopt_timeline moves the fences to this server's timeline. A daemon calls it once the server has shown every witness.
-- +goose StatementBegin
CREATE FUNCTION coordination.adopt_timeline(p_node text) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  was integer := (SELECT timeline FROM coordination.cluster WHERE system_identifier = coordination.system_identifier() FOR UPDATE);
  now integer := coordination.timeline();
BEGIN
  IF was IS NULL OR was = now THEN
    RETURN;
  END IF;
  UPDATE coordination.cluster SET timeline = now;
  UPDATE coordination.fence SET timeline = now;
  INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
  VALUES (coordination.clock(), 'daemon', 'cluster.database_failover', 'postgresql', 'accepted',
          format('timeline %s -> %s; the new primary holds every witness', was, now), p_node, 0);
  INSERT INTO forge.outbox (kind, data) VALUES ('database.failover', jsonb_build_object('subject', 'database', 'from_timeline', was, 'timeline', now));
END
$$;
-- +goose StatementEnd

-- recover_database accepts this server, as it is, as the database of a new generation. It changes no business row.
-- +goose StatementBegin
CREATE FUNCTION coordination.recover_database(p_expected bigint, p_generation bigint) RETURNS void
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
DECLARE
  was coordination.cluster;
BEGIN
  SELECT * INTO STRICT was FROM coordination.cluster FOR UPDATE;
  IF was.generation <> p_expected OR p_generation <= p_expected THEN
    RAISE EXCEPTION 'the database is at generation %, not %', was.generation, p_expected USING ERRCODE = 'FY006';
  END IF;
  UPDATE coordination.cluster SET generation = p_generation, system_identifier = coordination.system_identifier(), timeline = coordination.timeline();
  DELETE FROM coordination.witness;
  -- A dump brings the transaction ids of another server, which may lie above all of this one's. seq keeps the order.
  IF EXISTS (SELECT FROM forge.outbox WHERE xid > pg_current_xact_id()) OR (SELECT xid FROM forge.outbox_floor) > pg_current_xact_id() THEN
    UPDATE forge.outbox SET xid = pg_current_xact_id();
    UPDATE forge.outbox_floor SET xid = '0', seq = 0;
  END IF;
  INSERT INTO forge.outbox (kind, data) VALUES ('database.recovered', jsonb_build_object('subject', 'database', 'generation', p_generation));
END
$$;
-- +goose StatementEnd

-- outbox_horizon is the transaction id below which no event can appear any more. Unlike pg_snapshot_xmin it passes over
-- the transactions of other databases. Sessions are read once in a transaction, so within one it never falls.
-- +goose StatementBegin
CREATE FUNCTION forge.outbox_horizon() RETURNS xid8
LANGUAGE plpgsql STABLE
AS $$
BEGIN
  RETURN coalesce((
    SELECT x FROM pg_snapshot_xip(pg_current_snapshot()) x
     WHERE NOT EXISTS (SELECT FROM pg_stat_get_activity(NULL) a
                        WHERE a.backend_xid = x::xid AND a.datid <> (SELECT oid FROM pg_database WHERE datname = current_database()))
     ORDER BY x LIMIT 1), pg_snapshot_xmax(pg_current_snapshot()));
END
$$;
-- +goose StatementEnd

REVOKE ALL ON FUNCTION coordination.assert_witness(text, bigint, bigint), coordination.adopt_timeline(text),
    coordination.recover_database(bigint, bigint) FROM PUBLIC;
GRANT EXECUTE ON FUNCTION coordination.assert_witness(text, bigint, bigint), coordination.adopt_timeline(text),
    coordination.recover_database(bigint, bigint) TO forgeyard_app;
