-- Each added release has one file of its own, a receipt, three audit records and, if its project has a channel, a promotion.
-- Only the last 30 days have rollouts, as retention would have left them. Added rows have negative ordinals, so they are the oldest.
SET LOCAL session_replication_role = replica;
SET LOCAL jit = off;

CREATE TEMP TABLE past AS
WITH live AS (SELECT array_agg(live ORDER BY name) AS ids FROM forge.environments WHERE live IS NOT NULL)
SELECT n, n - days * per_day - 1 AS ordinal, lpad(n::text, 26, '0') AS id, 'old-' || n AS version, ids[1 + n % cardinality(ids)] AS model,
       'sha256:' || encode(sha256(int4send(n)), 'hex') AS digest, now() - make_interval(days => days) + interval '1 day' * (n - 1) / per_day AS at
  FROM pace, live, generate_series(1, days * per_day) n;
ANALYZE past;

INSERT INTO forge.releases (project, version, ordinal, files, created_by, created_at) OVERRIDING SYSTEM VALUE
WITH models AS MATERIALIZED (SELECT m.id, x.project, x.created_by, x.files || '[]' AS files FROM forge.rollouts m JOIN forge.releases x USING (project, version))
SELECT m.project, p.version, p.ordinal, jsonb_set(m.files, '{0,digest}', to_jsonb(p.digest)), m.created_by, p.at
  FROM past p JOIN models m ON m.id = p.model ORDER BY p.n;

UPDATE forge.promotions SET seq = seq + 10000000;
UPDATE forge.channels SET seq = seq + 10000000 WHERE seq > 0;
UPDATE forge.environments SET followed = split_part(followed, ':', 1) || ':' || split_part(followed, ':', 2)::int + 10000000 WHERE followed <> '';
INSERT INTO forge.promotions (id, ordinal, project, channel, version, requested_by, requested_at, request_digest, state, seq, finished_at) OVERRIDING SYSTEM VALUE
SELECT p.id, p.ordinal, c.project, c.name, p.version, m.requested_by, p.at, sha256(''), 'Published', p.n, p.at
  FROM past p JOIN forge.rollouts m ON m.id = p.model JOIN forge.channels c ON c.project = m.project ORDER BY p.n;

UPDATE forge.environments SET since = -10000000;
INSERT INTO forge.rollouts OVERRIDING SYSTEM VALUE
SELECT r.* FROM past p JOIN forge.rollouts m ON m.id = p.model, jsonb_populate_record(m, jsonb_build_object(
         'id', p.id, 'instance', p.id, 'idempotency_key', p.id, 'ordinal', p.ordinal, 'number', p.ordinal, 'release_ordinal', p.ordinal, 'version', p.version,
         'action', 'deploy', 'undoes', NULL, 'channel', split_part(m.channel, ':', 1) || ':' || p.n + 1000, 'requested_at', p.at, 'finished_at', p.at,
         'revision', m.revision || jsonb_build_object('id', p.digest, 'version', p.version))) r
 WHERE p.at > now() - interval '29 days 23 hours' ORDER BY p.n;

INSERT INTO forge.rollout_receipts
SELECT r.* FROM past p JOIN forge.rollout_receipts m ON m.rollout_id = p.model, jsonb_populate_record(m, jsonb_build_object('rollout_id', p.id)) r;

INSERT INTO coordination.audit (at, actor, action, target, outcome, detail, node, epoch)
SELECT p.at, 'token ci', action, 'release/app/' || p.version, 'accepted', p.digest, 'node-a', 1
  FROM past p, unnest(ARRAY['release.upload', 'release.create', 'env.deploy']) action ORDER BY p.n;
