// This file loads what the pages about environments show.

package console

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func (v *visit) environmentsOf(project string, wanted func(model.Environment) bool) []model.Environment {
	return slices.DeleteFunc(readAllowed(v, v.console.api.Environments).Environments, func(e model.Environment) bool {
		return e.Settings.Project() != project || !wanted(e)
	})
}

func (v *visit) environments() any {
	return struct {
		Environments []model.Environment
		Hosts        []model.Host
	}{read(v, v.console.api.Environments).Environments, readAllowed(v, v.console.api.Hosts).Hosts}
}

// setback says in a word why an environment does not run what it was last asked to, or returns "".
func setback(e model.Environment) string {
	stopped := e.Live != nil && e.Live.Action == model.Stop
	switch latest := cmp.Or(e.Latest, &model.Rollout{State: model.Live}); {
	case e.Outage() != nil, !latest.State.Final():
		return ""
	case latest.AbortedBy == "" && (latest.State == model.Reverted || latest.State == model.Failed):
		return "reverted"
	case e.Behind != "" && e.Live != nil && e.Live.Action == model.Rollback:
		return "rolled back"
	case e.Behind != "" && !stopped:
		return "behind"
	}
	return ""
}

// needsAttention reports whether an environment has a trouble other than an outage, which has a banner of its own.
func needsAttention(e model.Environment) bool {
	hasProblem := e.Health != nil && len(e.Health.Problems) > 0
	troubled := slices.Contains([]model.EnvironmentState{model.StateDegraded, model.StateWaiting}, e.Summarize())
	return e.Outage() == nil && (hasProblem || e.BackupIsBehind || troubled || e.HasManyErrors() || setback(e) != "")
}

// hostChip is a host in a list of environments.
type hostChip struct{ Name, State, Tone string }

// hostChips describes an environment's hosts. If version is set, a host that serves another does not count as well.
func hostChips(e model.Environment, version string) (chips []hostChip) {
	for _, h := range e.Hosts {
		state := e.StateOfHost(h)
		chip := hostChip{Name: h.Name, State: string(state), Tone: tone(string(state))}
		switch {
		case state != model.HostHealthy:
		case version != "" && h.Version != version:
			chip.State, chip.Tone = "has another version", "idle"
		default:
			chip.State = ""
		}
		chips = append(chips, chip)
	}
	return chips
}

// environmentTab is a part of an environment's page. Its value is that of the URL's parameter "tab".
type environmentTab string

const (
	overviewTab  environmentTab = "overview"
	historyTab   environmentTab = "history"
	dataTab      environmentTab = "data"
	undoTab      environmentTab = "undo" // has no link of its own, and counts as a part of dataTab
	variablesTab environmentTab = "variables"
	tasksTab     environmentTab = "tasks"
	hostsTab     environmentTab = "hosts"
)

// tab returns the tab that the URL selects. The links of notifications name a command or a rollout, and no tab.
func (v *visit) tab() environmentTab {
	switch tab := environmentTab(v.query("tab")); {
	case slices.Contains(tabBar{}.Tabs(), tab), tab == undoTab:
		return tab
	case v.query("command") != "" || v.query("task") != "":
		return tasksTab
	case v.query("after") != "":
		return historyTab
	}
	return overviewTab
}

func tabPath(environment string, tab environmentTab) string {
	return pagePath("environments", environment) + "?tab=" + string(tab)
}

// environmentPage holds an environment, and the data of one tab.
type environmentPage struct {
	model.Environment
	Tab      environmentTab
	Versions map[string]string // the descriptions of the versions that the tab shows

	Stores      []dataStore
	Database    bool
	OpenUndo    *undoView      // the undo that has begun and is not over
	Undo        *undoView      // the undo that the tab shows
	Question    *question      // its confirmation
	Migrations  []migrationRow // the latest rollouts with a migration
	Advised     *undoView      // the way back from a migration that Rollout has left in the data
	Rollout     *model.Rollout // the rollout that the URL selects, or else the latest one
	Steps       []model.Step
	Rows        []hostRow
	Rollback    *model.Rollout // Rollback is the rollout that undid Rollout.
	Choices     []versionChoice
	Preselected string // Preselected is empty if the visitor must choose a version.
	Chart       *trafficChart

	History    model.RolloutList
	Entries    []historyEntry
	SecretRows []secretRow
	commandsPart
	variablesPart
}

// tabBar is the navigation of an environment's pages. Current is "" on the page of its log.
type tabBar struct {
	Name    string
	Current environmentTab
}

func tabsOf(environment string, current environmentTab) tabBar {
	if current == undoTab {
		current = dataTab
	}
	return tabBar{Name: environment, Current: current}
}

// Tabs returns all tabs, in order.
func (tabBar) Tabs() []environmentTab {
	return []environmentTab{overviewTab, historyTab, dataTab, variablesTab, tasksTab, hostsTab}
}

// Site returns the URL of the environment's first domain that is no wildcard, or "".
func (p environmentPage) Site() string {
	for _, name := range p.Settings.Domains {
		switch {
		case strings.HasPrefix(name, "*"):
		case p.Settings.TLS == model.TLSNone:
			return "http://" + name
		default:
			return "https://" + name
		}
	}
	return ""
}

// WentWell reports whether the shown rollout is live and has not failed since, so that its steps can be folded.
func (p environmentPage) WentWell() bool {
	return p.Rollout.State == model.Live && !p.Rollout.Undone && p.Rollout.WatchFailure == ""
}

// MismatchAdvice says why restored data may not fit the version, followed by the ways out.
func (p environmentPage) MismatchAdvice() []string {
	if p.Mismatch == nil {
		return nil
	}
	problem, ways := p.Mismatch.Explain(p.Name)
	return append([]string{problem}, ways...)
}

// StateOf returns a rollout's state for display. It differs from the stored state, which stays "live" even after a later rollout has replaced this one.
func (p environmentPage) StateOf(r model.Rollout) string {
	switch {
	case r.VersionUndone:
		return "undone"
	case r.Undone:
		return "rolled back"
	case r.State == model.Live && p.Live != nil && p.Live.RequestedAt.After(r.RequestedAt):
		return "replaced"
	case r.State == model.Live && p.Outage() != nil:
		return "deployed"
	}
	return string(r.State)
}

// Serves reports whether the environment runs a service that could be restarted or stopped.
func (p environmentPage) Serves() bool { return serves(p.Environment) }

func serves(e model.Environment) bool { return e.Live != nil && e.Live.Action != model.Stop }

// afterwards is a pseudo-step that adds a last column to the table of a rollout's progress. The column
// is shown if the rollout failed or was rolled back after it went live.
const afterwards model.Step = "afterwards"

type hostRow struct {
	Name, Outcome, Detail string
	Cells                 []progress
}

func (v *visit) environment() any {
	api := v.console.api
	v.title = v.request.PathValue("project") + "/" + v.request.PathValue("name")
	page := environmentPage{Environment: readWith(v, api.Environment, v.title), Tab: v.tab(), Versions: map[string]string{}}
	if page.Name == "" {
		return page
	}
	if page.Undoing != "" {
		if u := v.planUndo(page.Name, ""); u != nil && u.Open() { // It may have ended just now.
			page.OpenUndo = u
		}
	}
	switch page.Tab {
	case overviewTab:
		page.loadOverview(v)
	case historyTab:
		page.loadHistory(v)
	case dataTab:
		page.loadData(v)
	case undoTab:
		page.loadUndo(v)
	case variablesTab:
		page.SecretRows = v.secretRows(page.Environment)
		page.variablesPart = v.variables(page.Environment)
	case tasksTab:
		page.commandsPart = v.commands(page.Name)
	}
	return page
}

func (v *visit) rollouts(environment string, page client.Page) model.RolloutList {
	return read(v, func(ctx context.Context) (model.RolloutList, error) {
		return v.console.api.Rollouts(ctx, environment, page)
	})
}

func (p *environmentPage) describe(v *visit, version string) {
	if _, known := p.Versions[version]; !known {
		p.Versions[version] = v.describeVersion(p.Name, version)
	}
}

func (p *environmentPage) loadOverview(v *visit) {
	if p.Live != nil {
		p.describe(v, p.Live.Version)
	}
	if v.may(access.EnvDeploy, p.Name) && v.may(access.ReleaseRead, access.Project(p.Settings.Project())) {
		p.Choices, p.Preselected = v.versionChoices(p.Environment)
	}
	p.Stores, p.Database = v.stores(p.Environment), v.isDatabase(p.Environment)
	if p.LastHour != nil {
		name := func(version string) string { return v.versionName(p.Name, version).String() }
		p.Chart = newTrafficChart(p.LastHour, v.rollouts(p.Name, client.Page{Limit: 30}).Rollouts, name)
	}
	if id := cmp.Or(v.query("rollout"), cmp.Or(p.Latest, p.Live, &model.Rollout{}).ID); id != "" {
		p.loadRollout(v, id)
	}
}

func (p *environmentPage) loadRollout(v *visit, id string) {
	r := readWith(v, v.console.api.Rollout, id)
	if r.Environment != p.Name {
		return
	}
	if r.PartOfUndo != "" {
		if p.Undo = p.OpenUndo; p.Undo == nil || p.Undo.Progress.ID != r.PartOfUndo {
			p.Undo = v.findUndo(p.Name, r.PartOfUndo)
		}
		if p.Undo != nil {
			return
		}
	}
	p.Rollout, p.Advised = &r, v.viewUndo(r.Undo)
	p.describe(v, r.Version)
	if r.Action != model.Rollback && r.Action != model.Stop { // Rollbacks and stops have no steps.
		p.Steps = model.Steps()[1:]
	}
	p.Rows = hostRows(r, p.Steps)
	if r.UndoneBy != "" {
		p.Rollback = new(readWith(v, v.console.api.Rollout, r.UndoneBy))
	}
	p.markUndone(r)
}

// markUndone adds a failed step to the rows of a rollout that went live but later failed or was rolled back, so that it does not look like a success.
func (p *environmentPage) markUndone(r model.Rollout) {
	if len(p.Steps) == 0 || !r.Undone && r.WatchFailure == "" {
		return
	}
	p.Steps = append(slices.Clone(p.Steps), afterwards)
	for i := range p.Rows {
		row, cell := &p.Rows[i], notReached
		if row.Outcome == string(model.Committed) && (r.Undone || row.Name == r.WatchFailureHost) {
			cell, row.Outcome = stopped, "failed"
			if r.Undone {
				row.Outcome = "rolled back"
			}
		}
		row.Cells = append(row.Cells, cell)
	}
}

// versionChoice is a release that can be deployed.
type versionChoice struct {
	versionname.Name
	Description, Trouble string
}

// judgedReleases is how many of the newest releases are checked for failed rollouts when the console preselects a version.
const judgedReleases = 5

// versionChoices lists a project's recent releases for the user to choose from. It preselects the newest one that has
// not failed in any environment, was not meant for another one, and that the environment has not gone back from.
func (v *visit) versionChoices(e model.Environment) (choices []versionChoice, preselected string) {
	project, isNewerThanLive := e.Settings.Project(), true
	for i, r := range v.recentReleases(project) {
		choice := versionChoice{Name: releaseName(r), Description: describeRelease(r)}
		isNewerThanLive = isNewerThanLive && (e.Live == nil || e.Live.Version != r.Version)
		if slices.Contains(e.UndoneVersions, r.Version) {
			choice.Trouble = "migration undone"
		} else if preselected == "" && i < judgedReleases {
			whole := v.wholeRelease(project, r.Version)
			if choice.Trouble = troubleOf(whole, e, isNewerThanLive); choice.Trouble == "" {
				preselected = whole.Version
			}
		}
		choices = append(choices, choice)
	}
	return choices, preselected
}

// troubleOf says in a few words why a release is not preselected for an environment, or returns "".
func troubleOf(r release.Release, e model.Environment, isNewerThanLive bool) string {
	if i := slices.IndexFunc(r.Outcomes, func(o model.Outcome) bool { return o.Undone }); i >= 0 {
		return "migration undone in " + r.Outcomes[i].Environment
	}
	wasReplaced := func(o model.Outcome) bool { return o.Environment == e.Name && o.Fate == model.FateSuperseded }
	switch failures := failuresOf(r); {
	case len(failures) > 0:
		return outcomeText(failures[0].Fate) + " in " + failures[0].Environment
	case isMeantForOthers(r, e):
		return "deployed elsewhere"
	case isNewerThanLive && slices.ContainsFunc(r.Outcomes, wasReplaced): // A rollback or a restore has skipped it.
		return "live before"
	}
	return ""
}

// isMeantForOthers reports whether a release was deployed only to other environments than e.
func isMeantForOthers(r release.Release, e model.Environment) bool {
	elsewhere := r.Deployed // Its environment may have been deleted since.
	for _, o := range r.Outcomes {
		if o.Fate != model.FateNone && o.Environment == e.Name {
			return false
		}
		elsewhere = elsewhere || o.Fate != model.FateNone
	}
	isFollowed := func(channel string) bool { return e.Settings.Follow == r.Project+"/"+channel }
	return elsewhere && !slices.ContainsFunc(r.Channels, isFollowed)
}

// wholeRelease returns a release with its outcomes, or the zero value if the visitor may not read it.
func (v *visit) wholeRelease(project, version string) release.Release {
	return readAllowed(v, func(ctx context.Context) (release.Release, error) {
		return v.console.api.Release(ctx, project, version)
	})
}

// failuresOf returns the environments in which a release's rollout has failed through a fault of that release, and not
// for an external reason.
func failuresOf(r release.Release) []model.Outcome {
	return slices.DeleteFunc(slices.Clone(r.Outcomes), func(o model.Outcome) bool { return !isFailure(o) })
}

func isFailure(o model.Outcome) bool { return o.Fate.Bad() && !o.Retried }

// hostRows returns one table row for each host of a rollout, showing the steps that it has reached.
// The hosts' reports cover only the latest rollout, so the rows of an older one come from its receipt.
func hostRows(r model.Rollout, steps []model.Step) (rows []hostRow) {
	hosts, outcomes := slices.Clone(r.Hosts), map[string]model.HostOutcome{}
	for _, o := range cmp.Or(r.Receipt, &model.Receipt{}).Hosts {
		outcomes[o.Name] = o
		if len(r.Hosts) == 0 {
			hosts = append(hosts, model.HostStatus{Name: o.Name})
		}
	}
	for _, h := range hosts {
		o := outcomes[h.Name]
		row := hostRow{Name: h.Name, Outcome: o.Outcome, Detail: cmp.Or(o.Detail, h.Failure)}
		if row.Outcome == "" && slices.Contains(r.Absent, h.Name) {
			row.Outcome = "absent"
		}
		next := notReached
		if h.Failure != "" || o.Outcome == string(model.Reverted) && o.Detail != "" {
			next = stopped
		} else if r.State == model.Running && r.Phase != model.Revert && row.Outcome == "" {
			next = pending
		}
		for _, step := range steps {
			if r.Reached(h).Reaches(step) || o.Outcome == string(model.Committed) {
				row.Cells = append(row.Cells, passed)
			} else {
				row.Cells, next = append(row.Cells, next), notReached
			}
		}
		rows = append(rows, row)
	}
	return rows
}

// outcomeText returns the display text for a version's state in an environment, such as "not deployed".
func outcomeText(f model.Fate) string {
	if f == model.FateNone {
		return "not deployed"
	}
	return strings.ReplaceAll(string(f), "_", " ")
}
