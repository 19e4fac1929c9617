// Package promoter finds the person behind a rollout that an environment has requested by following a channel.
package promoter

// SQL is the caller whose promotion the rollout r has followed. It is NULL for any other rollout, and if
// a build has requested the promotion.
const SQL = `CASE WHEN r.requested_by = 'follow' THEN (
  SELECT fp.requested_by FROM forge.promotions fp
   WHERE (fp.project, fp.channel, fp.state) = (r.project, split_part(r.channel, ':', 1), 'Published')
     AND fp.seq = nullif(split_part(r.channel, ':', 2), '')::bigint AND fp.requested_by NOT LIKE 'repository:%') END`
