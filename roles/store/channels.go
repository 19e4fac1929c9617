// This file lists the release channels, so that their versions can be compared with what each publisher has actually published.

package store

import (
	"context"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/model"
)

const channelsSQL = `
SELECT c.project, c.name, c.publishers, coalesce(c.version, ''), coalesce(p.id, ''),
       ARRAY(SELECT x.publisher::text FROM forge.publications x WHERE x.promotion_id = p.id AND x.state = 'Published'),
       coalesce(latest.id, ''), coalesce(latest.state = 'Promoting', false)
  FROM forge.channels c
  LEFT JOIN forge.promotions p ON (p.project, p.channel, p.seq) = (c.project, c.name, c.seq) AND p.state = 'Published'
  LEFT JOIN LATERAL (SELECT l.id, l.state FROM forge.promotions l WHERE (l.project, l.channel) = (c.project, c.name) AND l.seq IS NOT NULL
                      ORDER BY l.ordinal DESC LIMIT 1) latest ON true
 ORDER BY c.project, c.name`

// Channels lists every channel.
func (s *Store) Channels(ctx context.Context) ([]model.ChannelPointer, error) {
	return collectChannels(s.Query(ctx, channelsSQL))
}

func collectChannels(rows pgx.Rows, err error) ([]model.ChannelPointer, error) {
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowToStructByPos[model.ChannelPointer])
}
