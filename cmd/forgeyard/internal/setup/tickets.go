// This file writes each daemon's ticket: a file that tells the daemon, at its first start, whether to create the cluster or to join it.

package setup

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/firststart"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// Tickets decides how each daemon in a fleet folder becomes a member of the cluster on its first start.
type Tickets struct {
	fleet Fleet
	// Restoring lets the first daemon start as the only voter. It is set only while `forgeyard fleet restore` installs that daemon.
	Restoring *firststart.Restoring
}

// Tickets returns the manager of the fleet folder's tickets. A ticket tells a daemon at its first start whether to create the cluster or to join it.
func (f Fleet) Tickets() Tickets { return Tickets{fleet: f} }

// founder records which daemon creates the cluster. The choice is saved, so that repeating the command never picks a second founder.
type founder struct {
	Host  string `json:"host"`
	Adopt bool   `json:"adopt"`
	// Generation is the generation of the existing database that the new cluster adopts. Adopting the database raises it.
	Generation fsm.Generation `json:"generation"`

	waits bool // true if the founding daemon had not yet created the cluster
}

// pending reports whether the cluster is still to be created.
func (f founder) pending(generation fsm.Generation, epoch fsm.Epoch) bool {
	if f.Adopt {
		return generation == f.Generation
	}
	return epoch == 0
}

func (t Tickets) founder(ctx context.Context, db *database, adopt bool) (first founder, err error) {
	var generation fsm.Generation
	var epoch fsm.Epoch
	var daemons int
	err = db.conn.QueryRow(ctx, `SELECT coalesce(max(generation), 0), (SELECT coalesce(max(epoch), 0) FROM coordination.fence),
		(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name LIKE 'forgeyard%')
		FROM coordination.cluster`).Scan(&generation, &epoch, &daemons)
	if err != nil && sqlState(err) != "42P01" { // SQLSTATE 42P01 (undefined table) is expected, because a new database has no tables.
		return first, errDatabase.Wrap(err, "")
	}
	file := filepath.Join(t.fleet.Dir, "founder.json")
	first = founder{Host: t.fleet.Hosts[0], Adopt: epoch > 0, Generation: generation}
	if exists(file) {
		text, err := os.ReadFile(file)
		if err == nil {
			err = json.Unmarshal(text, &first)
		}
		if err != nil {
			return first, fmt.Errorf("%s: %w", file, err)
		}
	} else if first.Adopt && !adopt {
		return first, errInUse.Because("a daemon has already used this database")
	}
	first.waits = first.pending(generation, epoch)
	if first.Adopt && first.waits && daemons > 0 {
		return first, errInUse.Because("a daemon is still connected to the database")
	}
	text, err := json.Marshal(first)
	if err != nil {
		return first, err
	}
	return first, create(file, append(text, '\n'))
}

// renameFounder updates founder.json, which names the machine that bootstraps the cluster, when that machine
// is renamed. Otherwise a new machine that gets the old name would create a second cluster instead of joining.
func (t Tickets) renameFounder(host, name string) error {
	var first founder
	file := filepath.Join(t.fleet.Dir, "founder.json")
	text, err := os.ReadFile(file)
	if err != nil || json.Unmarshal(text, &first) != nil || first.Host != host {
		return err
	}
	first.Host = name
	if text, err = json.Marshal(first); err != nil {
		return err
	}
	return replace(file, append(text, '\n'), 0o600)
}

// Write creates a ticket for each daemon that has never been a member, and returns the machines of those
// daemons. A ticket lets a daemon found or join the cluster on its first start. Write connects to the database.
func (t Tickets) Write(ctx context.Context) (waiting []string, err error) {
	db, err := Database{}.prepare(ctx, t.fleet.Dir)
	if err != nil {
		return nil, err
	}
	defer db.close(ctx)
	first, err := t.founder(ctx, db, false)
	if err != nil {
		return nil, err
	}
	node, err := t.fleet.Certificates().Subject(t.fleet.Hosts[0], Daemon)
	if err == nil {
		err = db.open(ctx, node.Cluster)
	}
	if err != nil {
		return nil, err
	}
	return t.writeTickets(ctx, db, first)
}

// Admission says whether a daemon with an empty data directory joins the cluster, creates it, or is refused.
type Admission int

// A daemon with an empty data directory is refused, joins the existing cluster, or founds a new one.
const (
	Refused Admission = iota // The daemon is a former member that lost its data. It may not rejoin, because it could vote twice in one term.
	Joins
	Founds
)

// Admissions is a dry run of Write. For each daemon, it returns the kind of ticket that would admit it
// to the cluster at its first start. It does not change the database.
func (t Tickets) Admissions(ctx context.Context) (map[string]Admission, error) {
	db, err := Database{}.prepare(ctx, t.fleet.Dir)
	if err != nil {
		return nil, err
	}
	defer db.close(ctx)
	first, err := t.founder(ctx, db, false)
	if err != nil {
		return nil, err
	}
	admissions := map[string]Admission{}
	for _, host := range t.fleet.Hosts {
		node, err := t.fleet.Certificates().Subject(host, Daemon)
		if err != nil {
			return nil, err
		}
		switch joined, err := db.hasJoined(ctx, node); {
		case err != nil:
			return nil, errDatabase.Wrap(err, "")
		case host == first.Host && (first.waits || t.Restoring != nil):
			admissions[host] = Founds
		case host != first.Host && !joined:
			admissions[host] = Joins
		}
	}
	return admissions, nil
}

func (t Tickets) writeTickets(ctx context.Context, db *database, first founder) ([]string, error) {
	waiting := []string{}
	for _, host := range t.fleet.Hosts {
		node, err := t.fleet.Certificates().Subject(host, Daemon)
		if err != nil {
			return nil, err
		}
		waits, err := t.writeTicket(ctx, db, first, host, node)
		if err != nil {
			return nil, err
		}
		if waits {
			waiting = append(waiting, host)
		}
	}
	return waiting, nil
}

// writeTicket writes a new ticket, with which a machine's daemon creates or joins the cluster on its
// first start. If the machine is already a member, writeTicket deletes its ticket instead.
func (t Tickets) writeTicket(ctx context.Context, db *database, first founder, host string, subject pki.Subject) (waiting bool, err error) {
	var ticket firststart.Ticket
	if host == first.Host && t.Restoring != nil {
		ticket.Restore = t.Restoring
	} else if host == first.Host {
		at, err := db.store.Inspect(ctx)
		if err != nil {
			return false, err
		}
		if first.pending(at.Generation, at.HighestEpoch) {
			ticket.Found = &firststart.Founding{Generation: at.Generation, Epoch: at.HighestEpoch, Adopt: first.Adopt}
		}
	} else if ticket.Join, err = db.joining(ctx, subject, slices.Index(t.fleet.Hosts, host) < t.fleet.Voters()); err != nil {
		return false, err
	}
	dir := filepath.Join(t.fleet.HostDir(host), "daemon")
	if ticket == (firststart.Ticket{}) {
		return false, firststart.Remove(dir)
	}
	text, err := json.Marshal(ticket)
	if err != nil {
		return false, err
	}
	return true, replace(filepath.Join(dir, firststart.File), append(text, '\n'), 0o600)
}

func (db *database) hasJoined(ctx context.Context, node pki.Subject) (joined bool, err error) {
	err = db.conn.QueryRow(ctx, "SELECT EXISTS (SELECT FROM coordination.join_tokens WHERE node_id = $1 AND redeemed_at IS NOT NULL)", node.ID).Scan(&joined)
	if sqlState(err) == "42P01" { // SQLSTATE 42P01 (undefined table) is expected, because a new database has no tables.
		return false, nil
	}
	return joined, err
}

// joining issues a join token for a node. It returns nil if the node has already joined.
func (db *database) joining(ctx context.Context, subject pki.Subject, voter bool) (*firststart.Joining, error) {
	joined, err := db.hasJoined(ctx, subject)
	if err != nil || joined {
		return nil, err
	}
	node, _ := subject.NodeID() // The error is ignored, because a subject made by pki.Node always has an ID.
	token, err := membership.IssueToken(ctx, db.store.Tokens(), subject.Cluster, node, "forgeyard init")
	return &firststart.Joining{Token: token, Voter: voter}, err
}

// Refound records that the first listed daemon will bootstrap the restored cluster. That daemon later gets the ticket for the cluster's first start.
func (t Tickets) Refound() error {
	text, err := json.Marshal(founder{Host: t.fleet.Hosts[0]})
	if err != nil {
		return err
	}
	return replace(filepath.Join(t.fleet.Dir, "founder.json"), append(text, '\n'), 0o600)
}
