// This file describes an environment's volumes, home host and backups. The descriptions appear in the
// environment's status, in rollout plans, and in the response to a change of host labels.

package api

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/pipes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func labelWords(labels []string) string { return strings.Join(labels, " ") }

func noBackupNote(s model.Service) string {
	return fmt.Sprintf("the volumes (%s) have no backup, and would be lost with their host; add backup to the environment's file",
		strings.Join(s.VolumeNames(), ", "))
}

// portNotes warns that a host name under `uses` also reaches other environments' ports, which the service could connect to by mistake. A name
// that the live revision already uses was checked during that rollout. It gets a warning only if a variable now contains one of those ports.
func (p place) portNotes(uses map[string]string) (notes []string) {
	_, likely := p.OtherPorts(p.Name, uses)
	for _, port := range likely {
		checked := p.Served != nil && p.Served.Revision.Uses[port.Name] == port.Used
		if !checked || wire.CheckPorts([]wire.OtherPort{port}, p.Served.Revision, p.Settings.Env) != nil {
			notes = append(notes, "check the port: "+port.String())
		}
	}
	return notes
}

// data describes the environment's volumes, the host that holds them, and its backup. It returns nil if there is nothing to report.
func (p place) data() *model.Data {
	d := &model.Data{Home: p.Home.Host}
	if p.Served != nil && !p.IsExternal() {
		d.Volumes = p.Served.Revision.Service.VolumeNames()
		d.VolumeBytes = maps.Clone(p.Reports[d.Home].VolumeBytes)
		maps.DeleteFunc(d.VolumeBytes, func(name string, _ int64) bool { return !slices.Contains(d.Volumes, name) })
	}
	for _, host := range slices.Sorted(maps.Keys(p.Reports)) {
		for _, aside := range p.Reports[host].SetAside {
			aside.Host = host
			if p.Orders[host].Host != "" {
				d.SetAside = append(d.SetAside, aside)
			}
		}
	}
	if p.Home.Replaced != nil {
		d.Discarded = new(p.discardedBy(p.Home.Replaced.Rollout))
	}
	if problem := p.judged().HomeProblem(); problem != "" {
		d.Notes = append(d.Notes, problem)
	} else {
		for _, h := range p.Hosts {
			d.Notes = append(d.Notes, p.judged().WaitingNote(h))
		}
	}
	if p.Home.Pending {
		d.Notes = append(d.Notes, fmt.Sprintf("%s starts once %s has stopped the service; if the disk there is failing, switch that host off",
			p.Home.Host, record.Names(p.Home.Former)))
	}
	present, _ := p.Place(p.Environment, p.judged().Labels())
	d.Notes = append(d.Notes, p.Unreachable(p.Settings.Uses, present))
	d.Notes = slices.Concat(d.Notes, p.judged().LiveBackupProblems(), p.portNotes(p.Settings.Uses))
	if b := p.Settings.Backup; b != nil {
		d.Backup = &model.BackupStatus{Repository: b.ShownRepository(), Last: p.NewestBackup(), Overdue: p.BackupOverdue(p.Now) != ""}
		d.Backup.Fork = wire.ForkAdvice(p.LastBackup.In(b.Repository).Fork, p.Name)
		d.Backup.Interim = p.NewestInterim()
		d.Backup.Drill, d.Backup.Log = p.DrillStatus(), p.LogStatus(p.Environment)
		if b.NamesDrills() && p.Served != nil {
			d.Notes = append(d.Notes, p.Served.Revision.Service.DrillObstacle())
		}
		if next, err := b.Tasks()[model.BackupTask].Next(p.Now); err == nil && p.Serves() {
			d.Backup.NextAt = &next
		}
	} else if len(d.Volumes) > 0 && p.Settings.NeedsBackup() {
		d.Notes = append(d.Notes, noBackupNote(p.Served.Revision.Service))
	}
	d.Notes = slices.DeleteFunc(d.Notes, func(note string) bool { return note == "" })
	if d.Home == "" && d.Backup == nil && len(d.Volumes)+len(d.Notes) == 0 {
		return nil
	}
	return d
}

// oldestVolumes returns the host that has had its volumes longest.
func (p place) oldestVolumes(hosts []string) string {
	return slices.MinFunc(hosts, func(a, b string) int {
		since := func(host string) time.Time {
			if at := p.Reports[host].VolumesSince; !at.IsZero() {
				return at
			}
			return p.Now.AddDate(1, 0, 0) // a host without volumes sorts last
		}
		return cmp.Or(since(a).Compare(since(b)), strings.Compare(a, b))
	})
}

// newVolumesWarning returns a warning if host h began running the service later than another host.
// Volumes are not shared, so h lacks the older host's files. Otherwise it returns "".
func (p place) newVolumesWarning(h model.Host) string {
	const sameRollout = 10 * time.Minute
	if p.IsExternal() {
		return ""
	}
	if !p.Serves() || p.HasHome() || p.Settings.HomeIsOff() || len(p.Live.Revision.Service.Volumes) == 0 || !p.Member(h) {
		return ""
	}
	oldest, since := p.oldestVolumes(slices.Concat(p.Select(p.Live.Selector))), p.Reports[h.Name].VolumesSince
	together := slices.Contains(p.Live.Progress.Hosts, h.Name) && since.Sub(p.Reports[oldest].VolumesSince) < sameRollout
	if oldest == h.Name || since.IsZero() || together {
		return ""
	}
	return fmt.Sprintf("it started on new volumes, which lack the files that were written on %s", oldest)
}

// execHost chooses the host for an `env exec` command from those that can run it. It may also return a
// note that explains the choice to a user who did not specify a host.
func (p place) execHost(able []string) (host, note string) {
	all := slices.Concat(p.Place(p.Environment, p.Live.Selector))
	if len(p.Served.Revision.Service.Volumes) == 0 || len(all) < 2 || p.IsExternal() {
		return able[rand.IntN(len(able))], ""
	}
	host = p.oldestVolumes(all)
	return host, fmt.Sprintf("running on %s, which has had its volumes longest; each host has volumes of its own, and --host chooses another", host)
}

// labelNotes explains how a change of a host's labels affects each environment's data. It skips
// environments that the caller may not read. s is the state before the change.
func labelNotes(ctx context.Context, s record.Snapshot, now model.Host) (notes []string) {
	before := s.Host(now.Name)
	for _, e := range s.Environments {
		p := place{e, s}
		labels := p.judged().Labels()
		unaffected := e.Deleted || e.Served == nil || before.Carries(labels) == now.Carries(labels)
		if unaffected || !access.CallerOf(ctx).MayOn(access.EnvRead, e.Name) {
			continue
		}
		volumes := strings.Join(e.Served.Revision.Service.VolumeNames(), ", ")
		cacheOnEachHost := e.Settings.HomeIsOff() && e.Served.Revision.Service.IsDatabase()
		switch gained := now.Carries(labels); {
		case gained && e.Waits(now.Name):
			notes = append(notes, p.judged().WaitingNote(now))
		case !gained && e.Home.Host == now.Name:
			notes = append(notes, fmt.Sprintf("%s is the home of %s, which now stops; its volumes stay there, and no other host starts it. "+
				"Give the labels back first if you want to %s",
				now.Name, e.Name, e.ChangeHome("HOST")))
		case e.HasHome() || volumes == "" || cacheOnEachHost || e.IsExternal():
		case gained:
			notes = append(notes, fmt.Sprintf("%s runs %s on volumes of its own (%s), which lack the files of other hosts", now.Name, e.Name, volumes))
		default:
			notes = append(notes, fmt.Sprintf("the volumes of %s (%s) stay on %s, and no other host gets their files", e.Name, volumes, now.Name))
		}
	}
	return notes
}

// withFirstHome returns p with the home that the coordinator would choose for a deployment of a service.
func (p place) withFirstHome(service model.Service, labels []string) place {
	if host, _ := p.FirstHome(p.Environment, service, labels); host != "" {
		p.Environment = new(*p.Environment)
		p.Home.Host = host
	}
	return p
}

// planData checks the volumes and network addresses that a revision would use on the given hosts. It
// returns the problems and notes to show in the rollout's plan.
func (p place) planData(revision model.Revision, labels, hosts []string) (problems, notes []string) {
	_, unknown := p.AddressesOn(revision.Uses, slices.Concat(p.Place(p.Environment, labels)))
	problems = []string{cmp.Or(p.Doubt(p.Generation), p.HomeObstacle(p.Environment, labels)), unknown, p.Unreachable(revision.Uses, hosts)}
	_, needsChoice := p.FirstHome(p.Environment, revision.Service, labels)
	problems = append(problems, needsChoice, p.RouteObstacle(p.Environment, revision, labels))
	for _, name := range hosts {
		if model.ListensPrivately(revision.Listen) && wire.PrivateAddressOf(p.Host(name)) == "" {
			problems = append(problems, fmt.Sprintf("listen: %s has no private address; %s", name, record.SetPrivateAddress))
		}
	}
	s := revision.Service
	fresh := slices.DeleteFunc(s.VolumeNames(), func(name string) bool { return p.Served != nil && p.Served.Revision.Service.Volumes[name] != "" })
	if len(fresh) > 0 && !p.IsExternal() {
		notes = append(notes, fmt.Sprintf("these volumes are new, unless a host has them under the name %s already: %s", p.Name, strings.Join(fresh, ", ")))
	}
	if len(s.Volumes) > 0 && p.Settings.Backup == nil && p.Settings.NeedsBackup() && !p.IsExternal() {
		notes = append(notes, noBackupNote(s))
	}
	if b := p.Settings.Backup; b != nil && b.Keep == (model.Keep{}) {
		notes = append(notes, "the backup has no keep setting, so no snapshot is ever deleted; add keep: {last: 10, hourly: 24, daily: 30}")
	}
	if copiesAll := len(s.Backup.Volumes) == 0 || len(s.Backup.Volumes) == len(s.Volumes); copiesAll && len(s.Backup.Dump) > 0 {
		notes = append(notes, "backup: all volumes are copied, so the service's own writes can hide a dump that writes nothing; test it with a restore")
	}
	notes = slices.Concat(notes, p.judged().BackupProblems(s, hosts), pipes.Notes(s), p.portNotes(revision.Uses))
	return slices.DeleteFunc(problems, func(problem string) bool { return problem == "" }), notes
}

// checkDataSettings validates the settings `uses`, `home` and `backup`, and a `listen` on the host's private address.
func (a API) checkDataSettings(ctx context.Context, settings model.Settings, options settingsOptions) error {
	s, err := a.read(ctx, settings.Name)
	who := access.CallerOf(ctx)
	if repairs := s.Unreadable[settings.Name] != nil && who.MayOn(access.EnvExec, settings.Name); err != nil && !repairs {
		return err
	}
	var old record.Environment
	if len(s.Environments) > 0 && !s.Environments[0].Deleted {
		old = *s.Environments[0]
	}
	if err := a.checkExternal(ctx, settings, place{&old, s}, options); err != nil {
		return err
	}
	for name, used := range settings.Uses {
		if old.Settings.Uses[name] != used && !who.MayOn(access.EnvRead, used) {
			return access.ErrDenied.Because("uses.%s requires the permission %s for %s", name, access.EnvRead, used)
		}
	}
	if reflect.DeepEqual(settings.Backup, old.Settings.Backup) {
		return nil
	}
	if !who.MayOn(access.EnvExec, settings.Name) {
		return access.ErrDenied.Because("changing the setting `backup` also needs the permission %s for %s", access.EnvExec, settings.Name)
	}
	if settings.Backup == nil || old.Served == nil {
		return nil
	}
	for _, r := range append(old.Open(), *old.Served) {
		if err := r.Revision.Service.CheckSecretsApart(settings); err != nil {
			return model.ErrState.Because("version %s: %v", r.Revision.Version, err).Hinted("nothing was changed")
		}
	}
	if !old.Serves() || old.HasHome() || old.IsExternal() || old.ServesNoData() {
		return nil
	}
	if hosts := slices.Concat(s.Select(old.Live.Selector)); len(hosts) > 1 {
		return model.ErrState.Because("an environment with a backup must run on one host, but %s runs on %s", settings.Name, record.Names(hosts)).
			Hinted("choose the host with the volumes that you want to use; the service then stops on the other hosts: forgeyard env home %s HOST",
				settings.Name)
	}
	return nil
}
