// Package channels checks the invariants of release channels after any fault: PostgreSQL has a single linear history of
// promotions, and the directory publisher agrees with it.
package channels

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"

	"github.com/jackc/pgx/v5"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// violationsSQL returns one line for each broken rule.
const violationsSQL = `
SELECT format('promotion %s does not follow the one before it', id) FROM (
  SELECT id, seq, previous, generation, epoch, row_number() OVER w AS n, lag(version) OVER w AS before,
         lag(generation) OVER w AS generation_before, lag(epoch) OVER w AS epoch_before
    FROM forge.promotions WHERE state = 'Published' WINDOW w AS (PARTITION BY project, channel ORDER BY seq)) p
 WHERE seq <> n OR previous IS DISTINCT FROM before OR (generation, epoch) < (generation_before, epoch_before)
UNION ALL
SELECT format('channel %s/%s is not at its last promotion', c.project, c.name) FROM forge.channels c
  LEFT JOIN LATERAL (SELECT version, seq FROM forge.promotions p WHERE (p.project, p.channel, p.state) = (c.project, c.name, 'Published')
                      ORDER BY seq DESC LIMIT 1) last ON true
 WHERE (c.version, c.seq) IS DISTINCT FROM (last.version, coalesce(last.seq, 0))
UNION ALL
SELECT format('promotion %s is still %s', id, state) FROM forge.promotions WHERE state IN ('Approved', 'Promoting')
UNION ALL
SELECT format('promotion %s is Published, but %s is %s', p.id, x.publisher, x.state) FROM forge.promotions p JOIN forge.publications x ON x.promotion_id = p.id
 WHERE p.state = 'Published' AND x.delivery = 'pointer' AND x.state <> 'Published'
UNION ALL
SELECT format('promotion %s does not have exactly one audit record of its publication', p.id) FROM forge.promotions p
 WHERE p.state = 'Published' AND 1 <> (SELECT count(*) FROM coordination.audit a WHERE a.action = 'release.publish' AND a.detail LIKE 'promotion ' || p.id || ':%')`

// Check verifies the invariants of the release channels, and returns the number of published promotions.
// The error lists all violations. dir is the directory that the publisher writes to. Check assumes that
// no promotion is in progress, and that no failed promotion has updated a channel's pointer in dir.
func Check(ctx context.Context, c *pgx.Conn, publisher, dir string) (published int, err error) {
	rows, _ := c.Query(ctx, violationsSQL)
	violations, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, v := range violations {
		err = errors.Join(err, errors.New(v))
	}
	rows, _ = c.Query(ctx, `SELECT p.project, p.channel, array_agg(p.id ORDER BY p.seq) FROM forge.promotions p
		JOIN forge.publications x ON x.promotion_id = p.id AND x.publisher = $1 WHERE p.state = 'Published' GROUP BY 1, 2`, publisher)
	chains, failed := pgx.CollectRows(rows, pgx.RowToStructByPos[chain])
	for _, ch := range chains {
		published += len(ch.Promotions)
		if broken := ch.check(filepath.Join(dir, ch.Project)); broken != nil {
			err = errors.Join(err, fmt.Errorf("channel %s/%s: %w", ch.Project, ch.Channel, broken))
		}
	}
	return published, errors.Join(err, failed)
}

// chain is the published promotions of a channel, in order.
type chain struct {
	Project, Channel string
	Promotions       []string
}

// check compares the channel's promotions with every write of its pointer, and checks that the current pointer matches the published files.
func (ch chain) check(dir string) error {
	var last model.Pointer
	var seen []string
	for n := 1; ; n++ {
		p, err := ReadPointer(filepath.Join(dir, "channels", ch.Channel, strconv.Itoa(n)+".json"))
		if errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err != nil {
			return err
		}
		if p.Generation < last.Generation || p.Generation == last.Generation && p.Epoch < last.Epoch {
			return fmt.Errorf("write %d of the pointer is of epoch %d, after epoch %d", n, p.Epoch, last.Epoch)
		}
		if p.Promotion != last.Promotion {
			seen = append(seen, p.Promotion)
		}
		last = p
	}
	if fmt.Sprint(seen) != fmt.Sprint(ch.Promotions) {
		return fmt.Errorf("the pointer named %v, the database has %v", seen, ch.Promotions)
	}
	current, err := ReadPointer(filepath.Join(dir, ch.Channel+".json"))
	if err != nil {
		return err
	}
	if current.Promotion != last.Promotion {
		return fmt.Errorf("readers see promotion %s, not %s", current.Promotion, last.Promotion)
	}
	for _, f := range current.Files {
		content, err := os.ReadFile(filepath.Join(dir, current.Version, f.Name))
		if err != nil {
			return err
		}
		if artifactmodel.DigestOf(content) != f.Digest {
			return fmt.Errorf("file %s of %s is damaged", f.Name, current.Version)
		}
	}
	return nil
}

// ReadPointer reads a pointer file.
func ReadPointer(path string) (p model.Pointer, err error) {
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &p)
	}
	return p, err
}
