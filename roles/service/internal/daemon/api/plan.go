// This file computes what a deployment or a rollback would do now. Planning stores nothing and changes no host.

package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net"
	"net/http"
	"reflect"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

func (a API) plan(_ http.ResponseWriter, r *http.Request) (int, model.Plan, error) {
	p, err := a.find(r.Context(), nameOf(r))
	if err != nil {
		return 0, model.Plan{}, err
	}
	if q := r.URL.Query(); q.Get("promotion") == "true" {
		plan, err := a.planPromotion(r.Context(), p, store.Text(q.Get("version"), 256), q.Get("rollback") == "true")
		return http.StatusOK, plan, err
	}
	plan := model.Plan{Meta: meta("Plan"), Environment: p.Name, Policy: p.Settings.Rollout, Changes: []string{}, Problems: []string{}}
	var badVersion error
	var back *model.Revision // the revision that a rollback returns to
	selector := p.Settings.Hosts
	if q := r.URL.Query(); q.Get("rollback") == "true" {
		to, err := a.rollbackTarget(r.Context(), p, q.Get("version"))
		if err != nil {
			return 0, plan, err
		}
		if plan.Undo, err = a.undoBeforeRollback(r.Context(), p, to.Revision.Version); err != nil {
			return 0, plan, err
		}
		request := p.RollbackRequest(to)
		back, plan.Version, plan.Policy, selector = &to.Revision, to.Revision.Version, request.Policy, request.Selector
	} else {
		plan.Version, badVersion = p.version(q.Get("version"))
	}
	if plan.Policy.Absent, err = number(r, "absent", plan.Policy.Absent, math.MaxInt32); err != nil {
		return 0, plan, err
	}
	if badVersion != nil {
		return 0, plan, badVersion
	}
	var revision model.Revision
	var overlay record.Overlay
	if back != nil {
		revision = *back
	} else {
		revision, err = a.Releases.Revision(r.Context(), p.Settings, plan.Version)
		revision, overlay = p.Complete(revision)
		p = p.withFirstHome(revision.Service, selector)
	}
	present, absent := p.PlaceRollout(p.Environment, selector)
	plan.Hosts, plan.Absent = append([]string{}, present...), absent
	obstacle := record.Obstacle(selector, present, p.MarkStopping(absent), plan.Policy.Absent)
	if obstacle != "" && back == nil { // Unavailable hosts do not block a rollback, which never waits for a host.
		obstacle = cmp.Or(p.HomeObstacle(p.Environment, selector), obstacle)
		if p.judged().HasUnknownHost() {
			obstacle, plan.Absent = record.WhyUnknown, nil
		}
		plan.Problems = append(plan.Problems, obstacle)
	}
	if awaited := p.Awaited.Obstacle(p.Name); awaited != "" && back == nil {
		plan.Problems = append(plan.Problems, awaited)
	}
	if err := access.Deployment.Check(a.View().Maintenance); err != nil {
		plan.Problems = append(plan.Problems, access.Advise(err))
	}
	if blocked := p.blocked(r.Context()); blocked != "" {
		plan.Problems = append(plan.Problems, blocked)
	}
	if fault := (*access.Fault)(nil); errors.As(err, &fault) && fault.Code == model.ErrServiceFile.Code {
		plan.Problems = append(plan.Problems, fault.Message)
		return http.StatusOK, plan, nil
	}
	plan.Revision, plan.Service, plan.Protocol = revision.ID, revision.Kind(), protocolOf(revision)
	if err == nil && back == nil {
		revision, err = a.withStoredSecrets(r.Context(), p, revision)
	}
	if err == nil && back == nil {
		var misfits, missing []string
		missing, plan.Notes = a.missingSecrets(r.Context(), p, revision, present)
		if advice := overlay.RemovedSecretsAdvice(p.Name, revision.Stored); advice != "" && len(missing) > 0 {
			missing = append(missing, advice)
		}
		if refusal := p.CheckHiddenSecrets(overlay); refusal != nil {
			missing = append(missing, refusal.Message+"; "+refusal.Hint)
		} else if hidden := overlay.HiddenSecrets(); hidden != nil {
			plan.Notes = append(plan.Notes, fmt.Sprintf("a plain value of env var hides the secret %s; %s",
				strings.Join(hidden, ", "), record.HiddenSecretsAdvice(p.Name, hidden)))
		}
		misfits, err = a.misfits(r.Context(), p, revision, present)
		plan.Problems = append(append(plan.Problems, misfits...), missing...)
		plan.Notes = append(plan.Notes, notesOn(revision, a.Releases.ImageVolumes(r.Context(), revision), len(present)+len(absent))...)
		problems, notes := p.planData(revision, selector, present)
		plan.Problems, plan.Notes = slices.Compact(append(problems, plan.Problems...)), append(plan.Notes, notes...)
		problems, notes = a.planBackups(r.Context(), p, revision)
		plan.Problems, plan.Notes = append(plan.Problems, problems...), append(plan.Notes, notes...)
	}
	if err == nil && back == nil && p.Settings.Follow != "" {
		var published bool
		err = a.Store.Batch(r.Context(), func(b *pgx.Batch) {
			query.Row(b, &published, `SELECT EXISTS (SELECT FROM forge.promotions
				WHERE (project, version, state) = (split_part($1, '/', 1), $2, 'Published') AND channel = split_part($1, '/', 2))`,
				p.Settings.Follow, plan.Version)
		})
		if !published {
			plan.Notes = append(plan.Notes,
				fmt.Sprintf("the channel %s has never published %s, so this bypasses its gate and approvals", p.Settings.Follow, plan.Version))
		}
	}
	if err == nil {
		err = a.noteUndone(r.Context(), &plan, p, revision, back != nil)
	}
	plan.MissingVolumes = p.VolumesMissingFrom(revision)
	for _, name := range plan.MissingVolumes {
		note := fmt.Sprintf("this version lacks the volume %s, whose files stay on the hosts but are neither served nor backed up", name)
		if back == nil {
			note += "; if it has any, the deployment needs --drop-volume " + name
		}
		plan.Notes = append(plan.Notes, note)
	}
	if !p.Serves() {
		plan.Changes = append(plan.Changes, "the service starts")
		return http.StatusOK, plan, err
	}
	plan.LiveVersion, plan.Changes = p.Live.Revision.Version, changes(p.Live.Revision, revision)
	if !sameLabels(p.Live.Selector, selector) {
		plan.Changes = append(plan.Changes, fmt.Sprintf("hosts: %s becomes %s", strings.Join(p.Live.Selector, ", "), strings.Join(selector, ", ")))
	}
	return http.StatusOK, plan, err
}

// notesOn returns warnings about a revision that is to run on the given number of hosts. The parameter declared holds the volumes that its image declares.
func notesOn(revision model.Revision, declared map[string]struct{}, hosts int) (notes []string) {
	s, notes := revision.Service, revision.Warnings()
	if warning := s.UnkeptVolumes(declared); warning != "" {
		notes = append(notes, warning)
	}
	if len(s.Volumes) > 0 && hosts > 1 {
		notes = append(notes, fmt.Sprintf("each of the %d hosts has volumes of its own, so a file that is written on one host is not on the others", hosts))
	}
	if address, _, _ := net.SplitHostPort(revision.Listen); s.Protocol == model.ProtocolTCP && (address == "" || net.ParseIP(address).IsUnspecified()) {
		notes = append(notes,
			fmt.Sprintf("listen: %s opens this tcp service on every address of its hosts; name a private one, like private:5432", revision.Listen))
	}
	return notes
}

// misfits lists the reasons why a revision could not run on the hosts.
func (a API) misfits(ctx context.Context, p place, revision model.Revision, hosts []string) (problems []string, err error) {
	needs := wire.Needs(revision)
	if early := record.RequireFeature(a.View(), needs); early != nil {
		problems = append(problems, early.Error())
	} else if old := p.Incapable(hosts, needs); old != "" {
		problems = append(problems, old)
	}
	if unplaced := p.Unplaced(hosts, revision.Service); unplaced != "" {
		problems = append(problems, unplaced)
	}
	if others, _ := p.OtherPorts(p.Name, revision.Uses); others != nil {
		var secrets map[string]string
		if a.Vault != nil { // Checking the secrets here is optional, because the hosts check them too.
			secrets, _ = a.Vault.Newest(ctx, vault.Scope{Kind: vault.Environment, Name: p.Name}, revision.Service.Secrets)
		}
		revision.Addresses, _ = p.Addresses(revision.Uses) // The problem is ignored here, because planData reports a missing address.
		if err := wire.CheckPorts(others, revision, secrets); err != nil {
			problems = append(problems, err.Error())
		}
	}
	all, err := a.read(ctx, "")
	for _, other := range all.Environments {
		if other.Name == p.Name || !other.Serves() || !wire.PortsClash(other.Live.Revision.Listen, revision.Listen) {
			continue
		}
		theirs, _ := all.Place(other, other.Live.Selector)
		owner := "another environment"
		if access.CallerOf(ctx).MayOn(access.EnvRead, other.Name) {
			owner = other.Name
		}
		if shared := slices.DeleteFunc(theirs, func(h string) bool { return !slices.Contains(hosts, h) }); len(shared) > 0 {
			problems = append(problems, fmt.Sprintf("listen: %s has the port %s on %s; choose another port",
				owner, other.Live.Revision.Listen, record.Names(shared)))
		}
	}
	return problems, err
}

// missingSecrets asks the hosts which secrets they lack. It skips a host that does not answer, because the rollout's first
// phase checks again.
func (a API) missingSecrets(ctx context.Context, p place, revision model.Revision, hosts []string) (problems, notes []string) {
	names := revision.Service.Secrets
	if len(names) == 0 {
		return nil, nil
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	answers := make([]model.HostLog, len(p.Hosts))
	var asking tasks.Children
	for i, h := range p.Hosts {
		if slices.Contains(hosts, h.Name) {
			asking.Go(func() { answers[i] = a.CheckSecrets(ctx, h, p.Name, names) })
		}
	}
	asking.Wait()
	for _, answer := range answers {
		missing, hidden := judgeSecrets(answer, revision.Stored.Versions)
		problems, notes = append(problems, missing...), append(notes, hidden...)
	}
	return problems, notes
}

// protocolOf returns the protocol with which the proxy talks to an HTTP service. It returns "" for other kinds of service.
func protocolOf(r model.Revision) model.Protocol {
	if r.Kind() != model.HTTP {
		return ""
	}
	return cmp.Or(r.Service.Processes[model.Web].Protocol, r.Service.Protocol, model.ProtocolHTTP)
}

// kindOf returns the kind of a service in the form that is shown to users.
func kindOf(r model.Revision) string { return cmp.Or(string(protocolOf(r)), string(r.Kind())) }

func changes(from, to model.Revision) []string {
	list := []string{}
	for _, field := range [][3]string{
		{"version", from.Version, to.Version}, {"listen", from.Listen, to.Listen}, {"kind", kindOf(from), kindOf(to)},
		{"redirect_to", from.RedirectTo, to.RedirectTo},
	} {
		if field[1] != field[2] {
			list = append(list, fmt.Sprintf("%s: %s becomes %s", field[0], cmp.Or(field[1], "none"), cmp.Or(field[2], "none")))
		}
	}
	had, has := from.Service.Secrets, to.Service.Secrets
	from.Service.Secrets, to.Service.Secrets = nil, nil // They are named below.
	if !maps.Equal(from.Count, to.Count) {
		list = append(list, "the numbers of copies of its processes differ")
	} else if !maps.Equal(from.Limits, to.Limits) {
		list = append(list, "the limits of its processes differ")
	} else if !reflect.DeepEqual(from.Service, to.Service) {
		list = append(list, "the service's file differs")
	}
	if !maps.Equal(from.Uses, to.Uses) {
		list = append(list, "uses: the environments that it uses differ")
	}
	for _, name := range slices.Sorted(slices.Values(slices.Concat(had, has))) {
		if !slices.Contains(had, name) {
			list = append(list, "secret: "+name+" is added")
		} else if !slices.Contains(has, name) {
			list = append(list, "secret: "+name+" is removed")
		}
	}
	all := map[string]string{}
	maps.Copy(all, from.Env)
	maps.Copy(all, to.Env)
	for _, name := range slices.Sorted(maps.Keys(all)) {
		old, had := from.Env[name]
		switch value, has := to.Env[name]; {
		case !had:
			list = append(list, "env: "+name+" is added")
		case !has:
			list = append(list, "env: "+name+" is removed")
		case old != value:
			list = append(list, "env: "+name+" changes")
		}
	}
	return list
}
