-- After a restore, a host may run a task that no row knows of. Until this time, which is one lease after the change of
-- generation, the task starts only once every host has reported that it does not run it. Older daemons ignore the column.

-- +goose Up
SET LOCAL lock_timeout = '30s';
ALTER TABLE forge.task_schedules ADD COLUMN unsure_until timestamptz;
