// This file keeps the settings that decide what the application's statements mean, such as the time zone of now().

package replicate

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/jackc/pgx/v5"
)

// meanings maps the names of those settings to their values in a session. The script inspect.sh chooses the names.
type meanings map[string]string

// readMeanings returns the values that a server has for the same settings.
func readMeanings(ctx context.Context, conn *pgx.Conn, like meanings) (found meanings, err error) {
	const query = "SELECT coalesce(json_object_agg(name, setting), '{}') FROM pg_settings WHERE name = ANY ($1)"
	err = conn.QueryRow(ctx, query, slices.Collect(maps.Keys(like))).Scan(&found)
	return found, err
}

// compareMeanings lists the settings in which the new database will differ from its server.
func (p *Plan) compareMeanings() error {
	old, other := p.facts.source.Meanings, p.facts.server.meanings
	if old["TimeZone"] == "localtime" {
		return refuse("name its zone with ALTER DATABASE "+identifier(p.Source)+" SET timezone",
			"the old server has the time zone of its machine, which the new one may not share")
	}
	for _, name := range slices.Sorted(maps.Keys(old)) {
		if old[name] != other[name] {
			p.Keeps = append(p.Keeps, fmt.Sprintf("%s %s, where the new server has %s", name, old[name], other[name]))
		}
	}
	return nil
}

// keepMeanings stores all the old values with the database, because the administrator's session need not show the
// server's defaults, and because a restore then takes them to any other server.
func (d *newDatabase) keepMeanings(ctx context.Context, conn *pgx.Conn) error {
	old := d.plan.facts.source.Meanings
	for _, name := range slices.Sorted(maps.Keys(old)) {
		err := exec(ctx, conn, fmt.Sprintf("ALTER DATABASE %s SET %s TO %s",
			identifier(d.plan.Name), identifier(name), literal(old[name])))
		if err != nil {
			return errFailed.Because("the new server refuses the old one's %s, %s: %v", name, old[name], err).
				Hinted("give the old database an equivalent value with ALTER DATABASE, and repeat the command")
		}
	}
	return nil
}
