-- Notifications: changes that people should hear of, and their delivery to each receiver. A notification is stored in
-- the transaction of its event, so none is lost. Role 2, the ReleaseCoordinator, sends them.

-- +goose Up

CREATE TABLE forge.notifications (
    id         text COLLATE "C" PRIMARY KEY, -- receivers get it, and it is the same in every attempt
    ordinal    bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
    at         timestamptz NOT NULL DEFAULT coordination.clock(),
    message    jsonb NOT NULL,               -- roles/release/model.Notification, with a link below the fleet's public URL
    dispatched boolean NOT NULL DEFAULT false -- its deliveries have been made
);
CREATE INDEX notifications_new ON forge.notifications (ordinal) WHERE NOT dispatched;
CREATE INDEX notifications_age ON forge.notifications (at);

CREATE TABLE forge.notification_deliveries (
    notification bigint NOT NULL REFERENCES forge.notifications (ordinal) ON DELETE CASCADE,
    receiver     text COLLATE "C" NOT NULL,
    state        text NOT NULL DEFAULT 'Pending' CHECK (state IN ('Pending', 'Published', 'Failed')),
    attempts     integer NOT NULL DEFAULT 0,
    detail       text NOT NULL DEFAULT '', -- why the last attempt failed
    retry_at     timestamptz,              -- stored, so that a new coordinator honours a Retry-After
    PRIMARY KEY (notification, receiver)
);
CREATE INDEX notification_deliveries_open ON forge.notification_deliveries (receiver, notification) WHERE state = 'Pending';

-- What was last said of a branch, an environment or anything else that can break. Only a change is news.
CREATE TABLE forge.conditions (
    subject  text COLLATE "C" PRIMARY KEY,
    trouble  text NOT NULL,  -- the kind of the notification that said what is wrong; '': nothing is
    position bigint NOT NULL -- of the newest report, so that a late one of older work is ignored
);
CREATE INDEX conditions_troubled ON forge.conditions (subject) WHERE trouble <> '';

-- What a notification says of a build's commit; empty without a build.
CREATE FUNCTION forge.commit_facts(p_build text) RETURNS jsonb LANGUAGE sql STABLE
RETURN coalesce((SELECT jsonb_build_object('repository', r.name, 'ref', b.ref, 'commit', b.commit, 'title', b.title, 'author', b.author)
                   FROM forge.builds b JOIN forge.repositories r ON r.id = b.repository_id WHERE b.id = p_build), '{}');

-- Records the condition of a subject, and stores the message if that has changed. p_troubled says whether its kind is trouble or the mend.
-- +goose StatementBegin
CREATE FUNCTION forge.report_condition(p_subject text, p_position bigint, p_troubled boolean, p_message jsonb) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  found_trouble text := CASE WHEN p_troubled THEN p_message->>'kind' ELSE '' END;
  last forge.conditions;
BEGIN
  INSERT INTO forge.conditions VALUES (p_subject, '', p_position) ON CONFLICT DO NOTHING;
  SELECT * INTO last FROM forge.conditions WHERE subject = p_subject FOR UPDATE;
  IF last.position > p_position THEN
    RETURN;
  END IF;
  UPDATE forge.conditions SET trouble = found_trouble, position = p_position WHERE subject = p_subject;
  IF last.trouble <> found_trouble THEN
    INSERT INTO forge.notifications (id, message) VALUES (gen_random_uuid(), jsonb_strip_nulls(p_message));
  END IF;
END $$;
-- +goose StatementEnd

-- Each schedule has a condition of its own, because it may run jobs that a push does not.
-- +goose StatementBegin
CREATE FUNCTION forge.build_judged() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  broken boolean := NEW.state <> 'succeeded';
BEGIN
  PERFORM forge.report_condition(concat_ws(' ', 'repository/' || r.name, NEW.schedule), NEW.seq, broken, forge.commit_facts(NEW.id) || jsonb_build_object(
            'kind', CASE WHEN broken THEN 'branch.broken' ELSE 'branch.mended' END, 'subject', NEW.schedule, 'cause', NEW.reason, 'link', '/console/builds/' || NEW.id))
     FROM forge.repositories r WHERE r.id = NEW.repository_id AND NEW.ref = 'refs/heads/' || r.default_branch;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER build_judged AFTER UPDATE OF state ON forge.builds
    FOR EACH ROW WHEN (NEW.state IN ('succeeded', 'failed', 'invalid')) EXECUTE FUNCTION forge.build_judged();

-- The mend of an environment is not known before a watch has ended, so the coordinator looks for it.
-- +goose StatementBegin
CREATE FUNCTION forge.rollout_judged() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  undone boolean := NEW.state = 'live';
  judged text := CASE WHEN undone THEN (SELECT version FROM forge.rollouts WHERE environment = NEW.environment AND number < NEW.number ORDER BY number DESC LIMIT 1)
                      ELSE NEW.version END;
BEGIN
  PERFORM forge.report_condition('environment/' || NEW.environment, NEW.ordinal, true, forge.commit_facts(forge.release_build(NEW.project, judged)) || jsonb_build_object(
    'kind', CASE WHEN undone THEN 'rollout.rolled_back' ELSE 'rollout.reverted' END, 'project', NEW.project, 'subject', NEW.environment, 'version', judged,
    'cause', coalesce(nullif(NEW.progress->>'reason', ''), 'requested by ' || NEW.requested_by), 'link', '/console/environments/' || NEW.environment || '?rollout=' || NEW.id));
  RETURN NULL;
END $$;
-- +goose StatementEnd
-- Whoever is refused or aborts a rollout knows of it already.
CREATE TRIGGER rollout_judged AFTER INSERT OR UPDATE OF state ON forge.rollouts
    FOR EACH ROW WHEN (NEW.state IN ('reverted', 'failed') AND NEW.aborted_by IS NULL OR NEW.state = 'refused' AND NEW.requested_by = 'follow'
                       OR NEW.state = 'live' AND NEW.action = 'rollback' AND NEW.undoes IS NOT NULL) EXECUTE FUNCTION forge.rollout_judged();

CREATE TRIGGER notifications_leader_columns BEFORE UPDATE OR DELETE ON forge.notifications
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');
CREATE TRIGGER notification_deliveries_leader_columns BEFORE INSERT OR UPDATE ON forge.notification_deliveries
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');

GRANT SELECT, INSERT, DELETE, UPDATE (dispatched) ON forge.notifications TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (state, attempts, detail, retry_at) ON forge.notification_deliveries TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (trouble, position) ON forge.conditions TO forgeyard_app;
