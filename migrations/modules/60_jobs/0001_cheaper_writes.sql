-- Cheaper writes of jobs, leases and dispatches. No column or row changes, so older builds run on as before.

-- +goose Up

-- PostgreSQL cancels an autovacuum for a lock that has waited for deadlock_timeout. This lock stops no read or write.
SET LOCAL lock_timeout = '30s';
LOCK forge.leases, forge.jobs, forge.dispatch, forge.runs IN SHARE UPDATE EXCLUSIVE MODE;

-- Running daemons take these tables in several orders. The four waits together are shorter than deadlock_timeout, so
-- the migration gives way and tries again, and work never queues behind it for a second.
-- +goose StatementBegin
DO $$
BEGIN
  SET LOCAL lock_timeout = '200ms';
  FOR attempt IN 1..100 LOOP
    BEGIN
      LOCK forge.leases, forge.jobs, forge.dispatch, forge.runs;
      RETURN;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
      PERFORM pg_sleep(0.1);
    END;
  END LOOP;
  RAISE EXCEPTION 'the job tables stay locked; let the backup or long transaction finish and start again' USING ERRCODE = '55P03';
END $$;
-- +goose StatementEnd

-- A BEFORE ROW trigger locks each row before the update, which costs a WAL record. AFTER refuses the same statements.
-- The condition asks for the fence itself, so a fenced statement calls no function for each row.
DROP TRIGGER jobs_leader_moves ON forge.jobs;
CREATE TRIGGER jobs_leader_moves AFTER UPDATE OF state ON forge.jobs
    FOR EACH ROW WHEN ((OLD.state <> 'leased' OR NEW.state IN ('queued', 'leased'))
                       AND split_part(current_setting('forgeyard.fence', true), ':', 1) IS DISTINCT FROM '1')
    EXECUTE FUNCTION coordination.require_fence('1');
DROP TRIGGER leases_leader_moves ON forge.leases;
CREATE TRIGGER leases_leader_moves AFTER UPDATE OF state ON forge.leases
    FOR EACH ROW WHEN (OLD.state <> 'active' OR NEW.state <> 'done')
    EXECUTE FUNCTION coordination.require_fence('1');
DROP TRIGGER dispatch_leader_moves ON forge.dispatch;
CREATE TRIGGER dispatch_leader_moves AFTER UPDATE OF state ON forge.dispatch
    FOR EACH ROW WHEN (OLD.state = 'void' OR NEW.state = 'void')
    EXECUTE FUNCTION coordination.require_fence('1');

-- A foreign key runs one query for each new row. A job is inserted in the transaction that inserts its run, and a lease
-- by the statement that locks its job, so only deletion can leave a row without its parent. That is checked once a statement.
ALTER TABLE forge.jobs DROP CONSTRAINT jobs_run_id_fkey;
ALTER TABLE forge.leases DROP CONSTRAINT leases_job_id_fkey;

-- +goose StatementBegin
CREATE FUNCTION forge.refuse_orphans() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  parent text;
BEGIN
  IF TG_TABLE_NAME = 'runs' THEN
    SELECT g.id INTO parent FROM gone g, LATERAL (SELECT FROM forge.jobs j WHERE j.run_id = g.id LIMIT 1) child LIMIT 1;
  ELSE
    SELECT g.id INTO parent FROM gone g, LATERAL (SELECT FROM forge.leases l WHERE l.job_id = g.id LIMIT 1) child LIMIT 1;
  END IF;
  IF parent IS NOT NULL THEN
    RAISE EXCEPTION 'row % of forge.% is still referenced', parent, TG_TABLE_NAME USING ERRCODE = 'foreign_key_violation';
  END IF;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER runs_leave_no_jobs AFTER DELETE ON forge.runs REFERENCING OLD TABLE AS gone
    FOR EACH STATEMENT EXECUTE FUNCTION forge.refuse_orphans();
CREATE TRIGGER jobs_leave_no_leases AFTER DELETE ON forge.jobs REFERENCING OLD TABLE AS gone
    FOR EACH STATEMENT EXECUTE FUNCTION forge.refuse_orphans();

-- The same events as before. Most have no reason, and are built without a concatenation.
-- +goose StatementBegin
CREATE OR REPLACE FUNCTION forge.jobs_moved() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF NOT EXISTS (SELECT FROM moved) THEN
    RETURN NULL;
  END IF;
  INSERT INTO forge.outbox (kind, run_id, job_id, data)
  SELECT 'job.' || n.state, n.run_id, n.id,
         CASE WHEN n.reason = '' THEN jsonb_build_object('name', n.name, 'attempt', n.attempt)
              ELSE jsonb_build_object('name', n.name, 'attempt', n.attempt, 'reason', n.reason) END
    FROM moved n
   WHERE (n.id, n.state) NOT IN (SELECT o.id, o.state FROM was o) -- a join would be planned once, for the rows of the first call
   ORDER BY n.seq;
  RETURN NULL;
END $$;
-- +goose StatementEnd

-- The indexes of waiting and active rows keep their dead entries until a vacuum. By default that comes when a fifth of the
-- table is dead, so the longer the history, the more of them each look at the queue would pass.
ALTER TABLE forge.jobs SET (autovacuum_vacuum_scale_factor = 0.02, vacuum_index_cleanup = on);
ALTER TABLE forge.leases SET (autovacuum_vacuum_scale_factor = 0.02, vacuum_index_cleanup = on);
ALTER TABLE forge.dispatch SET (autovacuum_vacuum_scale_factor = 0.02, vacuum_index_cleanup = on);
