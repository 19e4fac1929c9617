-- Releases, channels, promotions and their publications. OWNERSHIP.md says who may write which column.
-- No table refers to runs, jobs or leases: a release outlives its run. Role 2 is the ReleaseCoordinator.

-- +goose Up

-- An immutable set of files. Their bytes are in the kept area of the artifact store.
CREATE TABLE forge.releases (
    project    text COLLATE "C" NOT NULL CHECK (project ~ '^[a-z0-9][a-z0-9._-]{0,63}$'),
    version    text COLLATE "C" NOT NULL CHECK (version ~ '^[A-Za-z0-9][A-Za-z0-9._+-]{0,127}$'),
    ordinal    bigint GENERATED ALWAYS AS IDENTITY UNIQUE,
    files      jsonb NOT NULL CHECK (jsonb_typeof(files) = 'array' AND jsonb_array_length(files) > 0), -- sorted by name
    run_id     text COLLATE "C",
    created_by text NOT NULL,
    created_at timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (project, version)
);

CREATE TABLE forge.channels (
    project    text COLLATE "C" NOT NULL CHECK (project ~ '^[a-z0-9][a-z0-9._-]{0,63}$'),
    name       text COLLATE "C" NOT NULL CHECK (name ~ '^[a-z0-9][a-z0-9._-]{0,63}$'),
    publishers text[] NOT NULL DEFAULT '{}',
    approvals  smallint NOT NULL DEFAULT 0 CHECK (approvals BETWEEN 0 AND 16),
    global     boolean NOT NULL DEFAULT false, -- its promotions hold the ReleaseChannelPromotion scope
    version    text COLLATE "C",               -- the current release
    seq        bigint NOT NULL DEFAULT 0,      -- number of published promotions
    PRIMARY KEY (project, name),
    FOREIGN KEY (project, version) REFERENCES forge.releases,
    CHECK ((version IS NULL) = (seq = 0))
);

--   Pending -> Approved -> Promoting -> Published
--      |         |   |         |
--      +-> Cancelled +-------> Failed
CREATE TABLE forge.promotions (
    id              text COLLATE "C" PRIMARY KEY CHECK (length(id) = 26), -- ULID
    ordinal         bigint GENERATED ALWAYS AS IDENTITY,
    project         text COLLATE "C" NOT NULL,
    channel         text COLLATE "C" NOT NULL,
    version         text COLLATE "C" NOT NULL,
    previous        text COLLATE "C",          -- the release that the channel must still have; NULL: none
    action          text NOT NULL DEFAULT 'promote' CHECK (action IN ('promote', 'retry', 'rollback')),
    overwrite       text,                      -- an unrecorded promotion whose pointer may be replaced
    requested_by    text NOT NULL,
    requested_at    timestamptz NOT NULL DEFAULT coordination.clock(),
    idempotency_key text CHECK (length(idempotency_key) BETWEEN 1 AND 128),
    request_digest  bytea NOT NULL CHECK (length(request_digest) = 32),
    admitted_by     text,                      -- revision of the admission modules that allowed it
    state           text NOT NULL CHECK (state IN ('Pending', 'Approved', 'Promoting', 'Published', 'Failed', 'Cancelled')),
    cancelled_by    text,                      -- from Promoting on: who asked the coordinator to give it up
    seq             bigint CHECK (seq > 0),    -- its place in the channel's history, from Promoting on
    generation      bigint,                    -- of the coordinator that last changed its state
    epoch           bigint,
    reason          text NOT NULL DEFAULT '',
    finished_at     timestamptz,
    FOREIGN KEY (project, channel) REFERENCES forge.channels,
    FOREIGN KEY (project, version) REFERENCES forge.releases,
    CONSTRAINT promotions_requested_once UNIQUE (requested_by, idempotency_key),
    CHECK (seq IS NOT NULL OR state NOT IN ('Promoting', 'Published'))
);
CREATE UNIQUE INDEX promotions_one_in_flight ON forge.promotions (project, channel) WHERE state IN ('Pending', 'Approved', 'Promoting');
CREATE UNIQUE INDEX promotions_one_chain ON forge.promotions (project, channel, seq) WHERE state IN ('Promoting', 'Published');
CREATE INDEX promotions_history ON forge.promotions (project, channel, ordinal);
CREATE INDEX promotions_release ON forge.promotions (project, version);

-- One person may call as token:alice and as certificate:alice.
CREATE FUNCTION forge.principal(caller text) RETURNS text LANGUAGE sql IMMUTABLE
RETURN pg_catalog.regexp_replace(caller, '^[a-z]+:', '');

CREATE TABLE forge.approvals (
    promotion_id text COLLATE "C" NOT NULL REFERENCES forge.promotions,
    approver     text NOT NULL,
    at           timestamptz NOT NULL DEFAULT coordination.clock(),
    PRIMARY KEY (promotion_id, approver)
);
CREATE UNIQUE INDEX approvals_one_each ON forge.approvals (promotion_id, forge.principal(approver));

-- What one publisher has of one promotion. Its idempotency key is the promotion's id and the publisher's name.
CREATE TABLE forge.publications (
    promotion_id text COLLATE "C" NOT NULL REFERENCES forge.promotions,
    publisher    text COLLATE "C" NOT NULL,
    position     smallint NOT NULL,
    delivery     text NOT NULL CHECK (delivery IN ('pointer', 'inspected', 'at-least-once')),
    state        text NOT NULL CHECK (state IN ('Pending', 'Publishing', 'Published', 'Failed', 'Unknown')),
    open         boolean NOT NULL DEFAULT true, -- the coordinator still works on it
    attempts     integer NOT NULL DEFAULT 0,
    detail       text NOT NULL DEFAULT '',
    PRIMARY KEY (promotion_id, publisher)
);
CREATE INDEX publications_open ON forge.publications (promotion_id) WHERE open;

-- FY301: an illegal change of state. FY302: the requester approves their own promotion.
-- +goose StatementBegin
CREATE FUNCTION forge.promotions_check() RETURNS trigger LANGUAGE plpgsql AS $$
DECLARE
  edge text := CASE TG_OP WHEN 'INSERT' THEN '' ELSE OLD.state END || '>' || NEW.state;
BEGIN
  IF edge NOT IN ('>Pending', '>Approved', 'Pending>Approved', 'Pending>Cancelled', 'Approved>Cancelled',
                  'Approved>Promoting', 'Approved>Failed', 'Promoting>Published', 'Promoting>Failed') THEN
    RAISE EXCEPTION 'promotion %: illegal change of state %', NEW.id, edge USING ERRCODE = 'FY301';
  END IF;
  IF NEW.state IN ('Approved', 'Promoting') AND (SELECT count(*) FROM forge.approvals a WHERE a.promotion_id = NEW.id)
       < (SELECT c.approvals FROM forge.channels c WHERE c.project = NEW.project AND c.name = NEW.channel) THEN
    RAISE EXCEPTION 'promotion % lacks approvals', NEW.id USING ERRCODE = 'FY301';
  END IF;
  IF NEW.state IN ('Promoting', 'Published', 'Failed') THEN
    NEW.generation := coordination.fenced_generation();
    NEW.epoch := coordination.fenced_epoch();
  END IF;
  IF NEW.state IN ('Published', 'Failed', 'Cancelled') THEN
    NEW.finished_at := coordination.clock();
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER promotions_check BEFORE INSERT OR UPDATE OF state ON forge.promotions
    FOR EACH ROW EXECUTE FUNCTION forge.promotions_check();

-- +goose StatementBegin
CREATE FUNCTION forge.approvals_check() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  IF forge.principal(NEW.approver) = (SELECT forge.principal(p.requested_by) FROM forge.promotions p WHERE p.id = NEW.promotion_id) THEN
    RAISE EXCEPTION '% requested promotion % and cannot approve it', NEW.approver, NEW.promotion_id USING ERRCODE = 'FY302';
  END IF;
  RETURN NEW;
END $$;
-- +goose StatementEnd
CREATE TRIGGER approvals_check BEFORE INSERT ON forge.approvals FOR EACH ROW EXECUTE FUNCTION forge.approvals_check();

-- +goose StatementBegin
CREATE FUNCTION forge.publications_check() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  RAISE EXCEPTION 'publication % of promotion % is closed', OLD.publisher, OLD.promotion_id USING ERRCODE = 'FY301';
END $$;
-- +goose StatementEnd
CREATE TRIGGER publications_check BEFORE UPDATE ON forge.publications
    FOR EACH ROW WHEN (NOT OLD.open) EXECUTE FUNCTION forge.publications_check();

CREATE TRIGGER channels_leader_columns BEFORE UPDATE OF version, seq ON forge.channels
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');
CREATE TRIGGER promotions_leader_columns BEFORE UPDATE OF seq, reason ON forge.promotions
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');
CREATE TRIGGER promotions_leader_moves BEFORE UPDATE OF state ON forge.promotions
    FOR EACH ROW WHEN (NEW.state NOT IN ('Approved', 'Cancelled')) EXECUTE FUNCTION coordination.require_fence('2');
CREATE TRIGGER publications_leader_columns BEFORE INSERT OR UPDATE ON forge.publications
    FOR EACH STATEMENT EXECUTE FUNCTION coordination.require_fence('2');

-- Triggers write the events, so that no change of state lacks one.
-- +goose StatementBegin
CREATE FUNCTION forge.release_event() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
  CASE TG_TABLE_NAME
  WHEN 'releases' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('release.created', jsonb_strip_nulls(jsonb_build_object(
      'subject', 'release/' || NEW.project || '/' || NEW.version, 'run', NEW.run_id)));
  WHEN 'channels' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('channel.configured', jsonb_build_object(
      'subject', 'channel/' || NEW.project || '/' || NEW.name, 'publishers', NEW.publishers, 'approvals', NEW.approvals, 'global', NEW.global));
  WHEN 'promotions' THEN
    INSERT INTO forge.outbox (kind, data) VALUES ('promotion.' || lower(NEW.state), jsonb_strip_nulls(jsonb_build_object(
      'subject', 'channel/' || NEW.project || '/' || NEW.channel, 'promotion', NEW.id, 'version', NEW.version,
      'seq', NEW.seq, 'epoch', NEW.epoch, 'reason', nullif(NEW.reason, ''))));
  ELSE
    INSERT INTO forge.outbox (kind, data)
    SELECT 'publication.' || lower(NEW.state), jsonb_strip_nulls(jsonb_build_object(
      'subject', 'channel/' || p.project || '/' || p.channel, 'promotion', p.id, 'version', p.version,
      'publisher', NEW.publisher, 'reason', nullif(NEW.detail, '')))
      FROM forge.promotions p WHERE p.id = NEW.promotion_id;
  END CASE;
  RETURN NULL;
END $$;
-- +goose StatementEnd
CREATE TRIGGER releases_event AFTER INSERT ON forge.releases FOR EACH ROW EXECUTE FUNCTION forge.release_event();
CREATE TRIGGER channels_event AFTER INSERT OR UPDATE OF publishers, approvals, global ON forge.channels
    FOR EACH ROW EXECUTE FUNCTION forge.release_event();
CREATE TRIGGER promotions_event AFTER INSERT OR UPDATE OF state ON forge.promotions FOR EACH ROW EXECUTE FUNCTION forge.release_event();
CREATE TRIGGER publications_event AFTER UPDATE OF state ON forge.publications
    FOR EACH ROW WHEN (NEW.state <> OLD.state AND NEW.state IN ('Published', 'Failed', 'Unknown')) EXECUTE FUNCTION forge.release_event();

GRANT SELECT, INSERT ON forge.releases, forge.approvals TO forgeyard_app;
GRANT SELECT, INSERT (project, name, publishers, approvals, global), UPDATE (publishers, approvals, global, version, seq) ON forge.channels TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (state, cancelled_by, seq, reason) ON forge.promotions TO forgeyard_app;
GRANT SELECT, INSERT, UPDATE (state, open, attempts, detail) ON forge.publications TO forgeyard_app;
