// This file finds out which of the DSN's servers are standbys that follow the primary.
//
// The primary's pg_stat_replication hides addresses and states from a role without pg_monitor, and lists a dead standby until
// wal_sender_timeout. So each server is asked itself. The commit witness, a counter in the database, advances every second. That
// makes it a measure of lag that needs no privilege, no WAL function and no synchronized clock.

package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

// maxStandbyLag is how far a standby may be behind the primary and still count as streaming.
const maxStandbyLag = 30 * time.Second

// ServerState is the replication state of one of the DSN's servers.
type ServerState int

// The states of a server.
const (
	ServerPrimary   ServerState = iota + 1
	ServerStreaming             // a standby that follows the primary
	ServerStalled               // the server refuses connections, does not follow the primary, or is a second primary
	ServerSilent                // the server has not answered in time
)

// Server is one of the servers that the DSN names.
type Server struct {
	Host    string // Host is a name, an IP address or a socket directory.
	Address string // Address is the host with its port.
	State   ServerState
	Problem string // Problem explains ServerStalled and ServerSilent.
}

// Replication describes the primary's standbys. It is zero if no primary has answered.
type Replication struct {
	Servers  []Server // Servers is empty if the DSN lists only one server.
	Senders  int      // Senders counts the standbys that are connected to the primary, including those that the DSN does not name.
	Required int      // Required is the number of standbys for which a commit waits.
}

// replicationSQL reads a server's replication state. It counts only the WAL senders of standbys, and not those
// of base backups, WAL archiving, the continuous backup or logical replication (which have a database name).
const replicationSQL = `
SELECT pg_is_in_recovery(), EXISTS (SELECT FROM pg_catalog.pg_stat_wal_receiver), pg_postmaster_start_time(),
       (SELECT coalesce(max(at), 'epoch') FROM coordination.witness), current_setting('synchronous_standby_names'),
       (SELECT count(*) FROM pg_catalog.pg_stat_replication r JOIN pg_catalog.pg_stat_activity a USING (pid)
         WHERE a.datid IS NULL AND r.application_name NOT IN ('pg_basebackup', 'pg_receivewal', 'forgeyard-log'))`

// replica is a server's answer to replicationSQL.
type replica struct {
	host, address string
	err           error

	standby, receiving bool
	started, witnessed time.Time
	standbyNames       string
	senders            int
}

func (r *replica) scan(row pgx.Row) {
	r.err = row.Scan(&r.standby, &r.receiving, &r.started, &r.witnessed, &r.standbyNames, &r.senders)
}

// Replication queries the replication state of every server in the DSN concurrently, giving up when ctx is done.
// With more than one server it opens new sessions, because all pooled sessions may be blocked waiting for a standby.
func (s *Store) Replication(ctx context.Context) Replication {
	configs := eachServer(s.reserved.Config().ConnConfig)
	replicas := make([]replica, len(configs))
	if len(configs) == 1 {
		replicas[0].scan(s.QueryRow(ctx, replicationSQL))
		return replicationOf(replicas)
	}
	var asking tasks.Children
	for i, cfg := range configs {
		asking.Go(func() { replicas[i] = askReplica(ctx, cfg) })
	}
	asking.Wait()
	return replicationOf(replicas)
}

// eachServer splits a multi-server configuration into one configuration per server. Each can connect even if its server is read-only.
func eachServer(all *pgx.ConnConfig) (configs []*pgx.ConnConfig) {
	for _, attempt := range append([]*pgconn.FallbackConfig{{Host: all.Host, Port: all.Port, TLSConfig: all.TLSConfig}}, all.Fallbacks...) {
		if i := slices.IndexFunc(configs, func(c *pgx.ConnConfig) bool { return c.Host == attempt.Host && c.Port == attempt.Port }); i >= 0 {
			configs[i].Fallbacks = append(configs[i].Fallbacks, attempt)
			continue
		}
		cfg := all.Copy()
		cfg.Host, cfg.Port, cfg.TLSConfig, cfg.Fallbacks, cfg.ValidateConnect = attempt.Host, attempt.Port, attempt.TLSConfig, nil, nil
		configs = append(configs, cfg)
	}
	return configs
}

func askReplica(ctx context.Context, cfg *pgx.ConnConfig) replica {
	r := replica{host: cfg.Host, address: net.JoinHostPort(cfg.Host, strconv.Itoa(int(cfg.Port)))}
	c, err := pgx.ConnectConfig(ctx, cfg)
	if r.err = err; err == nil {
		defer c.Close(ctx)
		r.scan(c.QueryRow(ctx, replicationSQL, pgx.QueryExecModeExec))
	}
	return r
}

// replicationOf derives the replication state from what each PostgreSQL server has reported. If
// several servers are writable, it treats the one that the fleet wrote to last as the primary.
func replicationOf(replicas []replica) Replication {
	writable := slices.DeleteFunc(slices.Clone(replicas), func(r replica) bool { return r.err != nil || r.standby })
	if len(writable) == 0 {
		return Replication{}
	}
	primary := slices.MaxFunc(writable, func(a, b replica) int { return a.witnessed.Compare(b.witnessed) })
	result := Replication{Senders: primary.senders, Required: requiredStandbys(primary.standbyNames)}
	if len(replicas) == 1 {
		return result
	}
	for _, r := range replicas {
		state, problem := r.stateBeside(primary)
		result.Servers = append(result.Servers, Server{Host: r.host, Address: r.address, State: state, Problem: problem})
	}
	return result
}

func (r replica) stateBeside(primary replica) (state ServerState, problem string) {
	lag := primary.witnessed.Sub(r.witnessed)
	switch {
	case pgconn.Timeout(r.err), errors.Is(r.err, context.DeadlineExceeded):
		return ServerSilent, "it does not answer"
	case r.err != nil:
		return ServerStalled, rootCause(r.err)
	case !r.standby && r.started.Equal(primary.started): // This is the primary again under another address, and not a second primary.
		return ServerPrimary, ""
	case !r.standby:
		return ServerStalled, "it runs as a second primary"
	case !r.receiving:
		return ServerStalled, "it receives no WAL from the primary"
	case lag > maxStandbyLag:
		return ServerStalled, fmt.Sprintf("it is %s behind the primary", lag.Round(time.Second))
	}
	return ServerStreaming, ""
}

// rootCause shortens the driver's error, which repeats the user and the address for each attempt.
func rootCause(err error) string {
	if refusal, ok := errors.AsType[*pgconn.PgError](err); ok {
		return refusal.Message
	}
	if failure, ok := errors.AsType[*net.OpError](err); ok {
		return failure.Err.Error()
	}
	return err.Error()
}

var standbyCount = regexp.MustCompile(`(?i)^\s*(?:any|first)?\s*(\d*)\s*\(`)

// requiredStandbys reads the setting synchronous_standby_names, such as "ANY 2 (a, b, c)" or "a, b".
func requiredStandbys(names string) int {
	if names == "" {
		return 0
	}
	var count int
	if m := standbyCount.FindStringSubmatch(names); m != nil {
		count, _ = strconv.Atoi(m[1]) // This cannot fail, because PostgreSQL has validated the setting.
	}
	return cmp.Or(count, 1)
}
