// This file finds out where the URLs of a database's applications lead.

package identity

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/pgurl"
	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// probeLimit limits the question through one URL, which a busy pooler may keep waiting.
const probeLimit = time.Minute

// ErrRestarted means that the server has restarted or failed over during a check, which may be repeated.
var ErrRestarted = errors.New("the server has restarted or failed over while the applications' URLs were checked")

// loginsOf returns the parameters of an application's URLs, by the name of their variable.
func loginsOf(a wire.Application) map[string]pgurl.Parameters {
	logins := map[string]pgurl.Parameters{}
	for name, text := range a.URLs {
		if login, err := pgurl.Split(text); err == nil {
			logins[name] = login
		}
	}
	return logins
}

// logins returns the names under which the applications log in.
func (c Check) logins() (names []string) {
	for _, a := range c.Applications {
		for _, login := range loginsOf(a) {
			if login["user"] != "" {
				names = append(names, login["user"])
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (c Check) findStrays(ctx context.Context, ours dumps.Instance) (strays []wire.Stray, err error) {
	for _, a := range c.Applications {
		if slices.ContainsFunc(strays, func(s wire.Stray) bool { return s.Application == a.Name && !s.Unreachable }) {
			continue
		}
		// A URL that is not in use yet may name a server or a role that is still to be set up.
		if stray := c.follow(ctx, a, ours); stray != nil && !(a.Pending && stray.Unreachable) {
			strays = append(strays, *stray)
		}
	}
	if len(strays) == 0 {
		return nil, nil
	}
	again, err := c.inspect(ctx)
	if err != nil {
		return nil, err
	}
	if again.Server != ours {
		return nil, ErrRestarted
	}
	for _, stray := range strays {
		c.warn("%s", stray.Explain(c.Owner.Environment))
	}
	return strays, nil
}

// follow returns nil if one of an application's URLs reaches our database. The others may be of further databases,
// but not of a copy with our id, because nothing tells which of the two takes the writes.
// A standby of ours counts only if no URL leads anywhere else, because no migration runs there.
func (c Check) follow(ctx context.Context, a wire.Application, ours dumps.Instance) (stray *wire.Stray) {
	logins := loginsOf(a)
	if len(logins) == 0 {
		c.warn("%s has no variable or stored secret with a URL of PostgreSQL, so it is not known whether it uses "+
			"this database", a.Name)
	}
	route := c.Database.Login().Route(c.Revision.UsedHosts())
	hosts := model.Revision{Addresses: a.Addresses}.UsedHosts()
	reaches := false
	for _, name := range slices.Sorted(maps.Keys(logins)) {
		login, found := logins[name], wire.Stray{Application: a.Name}
		if login.Route(hosts) == route {
			reaches = true
			continue
		}
		if a.Pending {
			name = "newly stored " + name
		}
		switch reached, err := c.probe(ctx, a, login); {
		case err != nil:
			found.Why, found.Unreachable = fmt.Sprintf("its %s cannot be checked: %.300s", name, err), true
		case reached.Server == ours:
			reaches = true
			continue
		case (reached.Server.Standby || ours.Standby) && reached.Server.OID == ours.OID:
			continue
		case c.isOfThisEnvironment(dumps.ParseID(reached.ID).Owner):
			found.Why = fmt.Sprintf("its %s leads to another one with the same id, %.200s", name, login.Address())
			return &found
		default:
			found.Why = fmt.Sprintf("its %s leads to another one, %.200s", name, login.Address())
		}
		if stray == nil || stray.Unreachable && !found.Unreachable {
			stray = &found
		}
	}
	if reaches {
		return nil
	}
	return stray
}

func (c Check) probe(ctx context.Context, a wire.Application, login pgurl.Parameters) (dumps.Inspection, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, probeLimit, fmt.Errorf("no answer within %s", probeLimit))
	defer cancel()
	db, err := dumps.OpenAsApplication(c.Revision.Service, *c.Revision.External, login)
	if err != nil {
		return dumps.Inspection{}, err
	}
	rev := c.Revision
	rev.Addresses = a.Addresses
	said, err := c.Run(ctx, rev, db, db.Probe())
	if err != nil {
		return dumps.Inspection{}, err
	}
	return dumps.ReadAnswer(said)
}
