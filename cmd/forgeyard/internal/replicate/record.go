// This file keeps the record of a move on the new server.

package replicate

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// recordPrefix begins the comment of a role that the command has created.
const recordPrefix = "forgeyard env replicate "

// record is stored as JSON in the comment of the new role. It has no password.
type record struct {
	Cluster     string `json:"cluster"`
	Environment string `json:"environment"`
	// Stopped and Closed list the environments that the command is to start again, and whose maintenance it is to end.
	Stopped []string `json:"stopped,omitempty"`
	Closed  []string `json:"closed,omitempty"`
	// Ran holds the live rollout of each environment before the command stopped it.
	Ran map[string]string `json:"ran,omitempty"`
	// URLs holds the new value of each secret, by environment and name, without the password.
	URLs map[string]map[string]string `json:"urls,omitempty"`
	// InUse is set before an application starts with its new URL. From then on the database is never emptied.
	InUse bool `json:"in_use,omitempty"`

	role string // role is "" until the role exists.
}

func (r record) comment() string {
	text, _ := json.Marshal(r) // It cannot fail for strings and booleans.
	return fmt.Sprintf("COMMENT ON ROLE %s IS %s", identifier(r.role), literal(recordPrefix+string(text)))
}

// withRunning returns the record's Ran, with the present rollout of each of these environments that runs.
func (r record) withRunning(environments []model.Environment) map[string]string {
	ran := map[string]string{}
	maps.Copy(ran, r.Ran)
	for _, e := range environments {
		if envops.IsStarted(e) && slices.Contains(r.Stopped, e.Name) {
			ran[e.Name] = e.Live.ID
		}
	}
	return ran
}

// isServedByAvailable reports whether the hosts that are available, and at least one, serve the live rollout.
func isServedByAvailable(e model.Environment) bool {
	e.Hosts = slices.DeleteFunc(slices.Clone(e.Hosts), func(h model.HostStatus) bool { return !envops.IsAvailable(h) })
	return envops.IsServedByAll(e)
}

// readRecord loads the record of an earlier run, if there is one.
func (s *session) readRecord(ctx context.Context) error {
	return s.target.with(ctx, "", func(conn *pgx.Conn) error {
		var role, comment string
		rows, _ := conn.Query(ctx, `SELECT rolname, c FROM pg_roles, shobj_description(oid, 'pg_authid') c
			WHERE starts_with(c, $1)`, recordPrefix) // ForEachRow returns the error.
		_, err := pgx.ForEachRow(rows, []any{&role, &comment}, func() error {
			found := record{role: role}
			isValid := json.Unmarshal([]byte(strings.TrimPrefix(comment, recordPrefix)), &found) == nil
			if isValid && found.Cluster == s.record.Cluster && found.Environment == s.Environment {
				s.record = found
			}
			return nil
		})
		return err
	})
}

// note stores a change of the record.
func (s *session) note(ctx context.Context, change func(*record)) error {
	next := s.record
	change(&next)
	if err := s.target.exec(ctx, "", next.comment()); err != nil {
		return fmt.Errorf("the progress cannot be recorded on the new server: %w", err)
	}
	s.record = next
	return nil
}
