// This file keeps one environment's data, once it is restored into another, from strangers and from workers.

package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"reflect"
	"slices"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/exposure"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/lineage"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// unmarkedUserSQL selects an environment that uses $1, and is neither a copy nor has an access rule.
const unmarkedUserSQL = `
SELECT coalesce(min(app.name), '') FROM forge.environments app, forge.environments db
 WHERE db.name = $1 AND ` + record.NamesDatabaseSQL + ` AND NOT app.settings ?| '{copy_of,access}'`

// refuseExposure refuses to start a revision on restored data if strangers could then read another environment's, or
// if workers could act on it unasked.
func (a API) refuseExposure(ctx context.Context, p place, revision model.Revision, source string) error {
	change := exposure.Change{Environment: p.Name, Revision: new(exposure.RevisionOf(revision))}
	if source == p.Name {
		return refuseLeak(ctx, a.batch(ctx), change)
	}
	if p.Settings.IsOffline() && !revision.Offline && !revision.Service.IsDatabase() {
		return model.ErrExposed.Because("the version that %s would start can still connect to other machines", p.Name).
			Hinted("nothing was changed; add --version %s, which takes the present settings", revision.Version)
	}
	if !reflect.DeepEqual(p.Settings.ScrubOrNil(), revision.Scrub) {
		return model.ErrExposed.Because("the version that %s would start does not have its present scrub", p.Name).
			Hinted("nothing was changed; add --version %s, which takes the present settings", revision.Version)
	}
	change.Fill = &exposure.Fill{Data: p.Name, Source: source, Unfinished: true}
	if err := refuseLeak(ctx, a.batch(ctx), change); err != nil || p.Settings.MayHoldOthersData() {
		return err
	}
	unmarked, subject := p.Name, p.Name
	if p.IsExternal() || revision.Service.IsDatabase() {
		err := a.Store.Batch(ctx, func(b *pgx.Batch) { query.Row(b, &unmarked, unmarkedUserSQL, p.Name) })
		if err != nil || unmarked == "" {
			return err
		}
		unmarked = nameFor(ctx, unmarked)
		subject = unmarked + ", which uses " + p.Name + ","
	}
	return model.ErrExposed.
		Because("%s is not marked as a copy, so its workers and tasks could act on the data of %s", subject, source).
		Hinted("nothing was changed; add copy_of or access to the file of %s, and run: forgeyard env set FILE",
			unmarked)
}

// refuseLeak returns an error if a change would let strangers read data that was restored from another environment.
func refuseLeak(ctx context.Context, batch lineage.Batch, c exposure.Change) error {
	f, err := exposure.Read(batch, c)
	if err != nil {
		return err
	}
	leak, found := f.Opens(c)
	if !found {
		return nil
	}
	named := func(environment string) string { return nameFor(ctx, environment) }
	f = f.With(c)
	advice := closingAdvice(f, leak, named)
	switch {
	case !f.IsOfRevision(leak):
	case c.Settings != nil:
		advice = fmt.Sprintf("give %s an access rule until it runs with a private port or without that data, "+
			"which needs: forgeyard env deploy %[1]s --wait", named(leak.Site))
	case c.Fill == nil:
		advice = fmt.Sprintf("that revision has earlier settings; to run its version with the present ones: "+
			"forgeyard env deploy %s VERSION --wait", c.Environment)
	}
	return model.ErrExposed.Because("everybody could read %s", describeLeak(leak, named)).
		Hinted("nothing was changed; %s", advice)
}

func describeLeak(l exposure.Leak, named func(string) string) string {
	data := "the data of " + named(l.Source)
	if l.Data != l.Site {
		data += " in " + named(l.Data)
	}
	if l.Holder != l.Site {
		return fmt.Sprintf("%s through a route of %s, which has no access rule", data, named(l.Site))
	}
	return fmt.Sprintf("%s at %s, which has a domain or a public port, and no access rule", data, named(l.Site))
}

func closingAdvice(f exposure.Fleet, l exposure.Leak, named func(string) string) string {
	if f.IsOfRevision(l) {
		return fmt.Sprintf("apply the present listen and uses: forgeyard env deploy %s --wait", named(l.Site))
	}
	line := "access: {password_secret: SITE_PASSWORD}"
	if slices.ContainsFunc(f.Revisions[l.Site], func(r exposure.Revision) bool { return r.TCP }) {
		_, port, _ := net.SplitHostPort(f.Settings[l.Site].Listen) // Stored settings are valid.
		line = "listen: " + net.JoinHostPort(model.PrivateAddress, port)
	}
	return fmt.Sprintf("write %s in the file of %s, and run: forgeyard env set FILE", line, named(l.Site))
}

// storeUnlessLeaking runs a batch in one transaction with the check of the change that it stores.
func (a API) storeUnlessLeaking(ctx context.Context, c exposure.Change, fill func(*pgx.Batch)) error {
	var refusal error
	confirm := a.Store.Confirmation() // A repeated request writes nothing, so its commit waits for no standby.
	err := a.Store.Tx(ctx, func(ctx context.Context, tx pgx.Tx) error {
		batch := func(fill func(*pgx.Batch)) error {
			var b pgx.Batch
			fill(&b)
			return tx.SendBatch(ctx, &b).Close()
		}
		if _, err := tx.Exec(ctx, exposure.LockSQL); err != nil {
			return err
		}
		err := refuseLeak(ctx, batch, c)
		if errors.Is(err, model.ErrExposed) { // The store would report it as a write with an unknown outcome.
			refusal = err
			return nil
		}
		if err != nil {
			return err
		}
		return batch(fill)
	})
	if err != nil {
		return err
	}
	if refusal != nil {
		return refusal
	}
	return confirm(ctx)
}

// storeRequest runs the batch that stores a request. It checks a restore from another environment again, because an
// access rule may have been removed meanwhile.
func (a API) storeRequest(ctx context.Context, r record.Request, fill func(*pgx.Batch)) error {
	if r.Restore == nil || r.Restore.Of == r.Environment {
		return a.Store.Batch(ctx, fill)
	}
	restore := exposure.Fill{Data: r.Environment, Source: r.Restore.Of, Unfinished: true}
	return a.storeUnlessLeaking(ctx, exposure.Change{Environment: r.Environment, Fill: &restore}, fill)
}

// leakFindings reports the leaks that are open. A daemon of the previous release did not refuse them.
func (a API) leakFindings(ctx context.Context) (found []health.Finding) {
	f, err := exposure.Read(a.batch(ctx), exposure.Change{})
	if err != nil {
		a.Logger.Warn("cannot read which environments have the data of others", "err", err)
		return nil
	}
	named := func(environment string) string { return environment }
	for _, leak := range f.Leaks() {
		found = append(found, health.Finding{
			Code: model.ErrExposed.Code, Severity: health.SeverityWarning,
			Summary: "everybody can read " + describeLeak(leak, named), Fix: closingAdvice(f, leak, named),
		})
	}
	return found
}
