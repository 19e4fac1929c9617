// This file loads what the start page and the pages about repositories and builds show.

package console

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
)

type homePage struct {
	Finding      *health.Finding // the most severe finding
	Promotions   []release.Promotion
	Forks        []model.Build
	Builds       []model.Build
	Environments []service.Environment
	MayRead      bool                  // whether the visitor may read any environment
	Troubled     []service.Environment // running environments that have a problem
	Machines     []machineCard
	Runs         []runs.Run // unfinished runs
}

// home loads the start page. It omits what the user may not read, and items that wait for another user's action.
func (v *visit) home() any {
	const few = 10
	page := homePage{Machines: v.machines()}
	if found := v.findings(v.report()); len(found) > 0 && found[0].Severity != health.SeverityNote {
		page.Finding = &found[0]
	}
	api, me := v.console.api, v.caller()
	page.Builds = readAllowed(v, with(api.Builds, client.BuildFilter{Page: client.Page{Limit: few}})).Builds
	if len(v.problems) > 0 { // Stop after a failure, because each further read would also wait for the database.
		return page
	}
	if page.MayRead = v.maySomewhere(access.EnvRead); page.MayRead {
		page.Environments = read(v, api.Environments).Environments
	}
	page.Troubled = slices.DeleteFunc(slices.Clone(page.Environments), func(e service.Environment) bool {
		return !needsAttention(e)
	})
	page.Runs = readAllowed(v, with(api.Runs, client.RunFilter{State: runs.RunRunning, Page: client.Page{Limit: few}})).Runs
	page.Forks = slices.DeleteFunc(readAllowed(v, with(api.Builds, client.BuildFilter{State: model.Waiting, Page: client.Page{Limit: few}})).Builds,
		func(b model.Build) bool { return !me.MayOn(access.BuildApprove, b.Repository) })
	page.Promotions = slices.DeleteFunc(v.inFlight(readAllowed(v, with(api.Channels, "")).Channels), func(p release.Promotion) bool {
		return p.State != release.Pending || !me.MayOn(access.ReleaseApprove, p.Project+"/"+p.Channel) ||
			p.RequestedByCaller || p.ApprovedByCaller
	})
	return page
}

func (v *visit) repositories() any { return read(v, v.console.api.Repositories) }

func (v *visit) repository() any {
	var page struct {
		Repository model.Repository
		Builds     model.BuildList
	}
	v.title = v.request.PathValue("name")
	if page.Repository = readWith(v, v.console.api.Repository, v.title); page.Repository.Name != "" {
		page.Builds = readWith(v, v.console.api.Builds, client.BuildFilter{Repository: v.title, Page: v.page()})
	}
	return page
}

func (v *visit) builds() any {
	filter := client.BuildFilter{
		Repository: v.query("repository"), Ref: strings.TrimSpace(v.query("ref")), State: model.State(v.query("state")),
		Text: strings.TrimSpace(v.query("text")), Page: v.page(),
	}
	return struct {
		model.BuildList
		Repositories []model.Repository
		States       []model.State
	}{readWith(v, v.console.api.Builds, filter), read(v, v.console.api.Repositories).Repositories, model.States()}
}

// delivery describes the progress of a build's release towards an environment.
type delivery struct {
	model.Release
	Request      release.Promotion // Request is zero if no promotion was requested.
	Environments []service.Environment
}

type buildPage struct {
	Why        model.Explanation
	Run        runPage
	Deliveries []delivery
}

// NeedsExplaining reports whether the explanation says more than the build's state and its jobs do.
func (p buildPage) NeedsExplaining() bool {
	switch b := p.Why.Build; b.State {
	case model.Succeeded:
		return false
	case model.Failed:
		return len(p.Run.Failed) == 0
	case model.Releasing:
		return b.Reason != "" || p.Why.Cause != model.CauseInProgress
	}
	return p.Why.Cause != model.CauseInProgress
}

// build loads the data for a build's page, to which commit statuses link. The page shows the build,
// its run, and how far its releases have been rolled out.
func (v *visit) build() any {
	page := buildPage{Why: readWith(v, v.console.api.WhyBuild, v.request.PathValue("id"))}
	b := page.Why.Build
	if b == nil {
		return page
	}
	v.title = buildName(*b)
	if b.Run != "" && v.may(access.RunRead, "") {
		page.Run = v.runOf(b.Run)
		page.Run.Build = b
	}
	page.Deliveries = v.deliveries(b.Releases)
	return page
}

// deliveries returns a table row for each environment that gets one of the releases. The row names the
// channel if the environment got the release by following that channel.
func (v *visit) deliveries(releases []model.Release) (all []delivery) {
	explained := map[string]bool{} // by project
	for _, r := range releases {
		d, others := delivery{Release: r}, delivery{Release: model.Release{Project: r.Project, Version: r.Version}}
		for _, e := range v.environmentsOf(r.Project, func(e service.Environment) bool {
			return e.Live != nil && e.Live.Version == r.Version || e.Latest != nil && e.Latest.Version == r.Version
		}) {
			follows := func(r model.Release) bool { return r.Promotion != "" && e.Settings.Follow == r.Project+"/"+r.Channel }
			switch {
			case follows(r):
				d.Environments = append(d.Environments, e)
			case !explained[r.Project] && !slices.ContainsFunc(releases, follows):
				others.Environments = append(others.Environments, e)
			}
		}
		explained[r.Project] = true
		if r.Promotion == "" {
			d.Environments, others.Environments = others.Environments, nil
		} else {
			d.Request = readAllowed(v, with(v.console.api.Promotion, r.Promotion))
		}
		all = append(all, d)
		if others.Environments != nil {
			all = append(all, others)
		}
	}
	return all
}

// buildOf returns the build that the run belongs to, or nil if there is none or the user may not read it.
func (v *visit) buildOf(run string) *model.Build {
	if run == "" {
		return nil
	}
	found := readAllowed(v, with(v.console.api.Builds, client.BuildFilter{Run: run})).Builds
	if len(found) == 0 {
		return nil
	}
	return &found[0]
}
