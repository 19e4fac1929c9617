// This file tests which visitor a rollout's probes imitate.

package plan

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestProbesChangeOnlyInARolloutThatTestsThem(t *testing.T) {
	at := func(domain string) *model.Visitor { return &model.Visitor{Domain: domain, HTTPS: true} }
	var p *planner
	var r *record.Rollout
	for name, c := range map[string]struct {
		change func()
		want   *model.Visitor
	}{
		"a new release":        {func() {}, at("a.test")},
		"redirect_to":          {func() { p.Settings.RedirectTo = "b.test" }, at("b.test")},
		"only a wildcard":      {func() { p.Settings.Domains = []string{"*.a.test"} }, at("www.a.test")},
		"no TLS":               {func() { p.Settings.TLS = model.TLSNone }, &model.Visitor{Domain: "a.test"}},
		"no domain":            {func() { p.Settings.Domains = nil }, &model.Visitor{}},
		"an older release":     {func() { r.PlainProbes = true }, nil},
		"the live processes":   {func() { r.Instance = p.Live.Instance }, nil},
		"a rollback":           {func() { r.Action, r.Revision.Visitor = model.Rollback, at("gone.test") }, at("gone.test")},
		"a restore":            {func() { r.Restore, r.Revision.Visitor = &record.Restore{}, at("gone.test") }, at("gone.test")},
		"an undo":              {func() { r.Action, r.LastVisitor = model.Rollback, at("b.test") }, at("b.test")},
		"an undo after a move": {func() { r.Action, r.LastVisitor = model.Rollback, at("gone.test") }, at("a.test")},
		"an undo of volumes":   {func() { r.Restore, r.LastVisitor = &record.Restore{}, at("b.test") }, at("b.test")},
		"an added domain":      {func() { r.Revision.Visitor = at("b.test") }, at("b.test")},
		"a removed domain":     {func() { r.Revision.Visitor = at("gone.test") }, at("a.test")},
	} {
		p = newTestPlanner()
		p.Settings.Domains = []string{"*.a.test", "a.test", "b.test"}
		r = p.request("new", model.Deploy)
		r.Progress.Hosts = []string{"web1"}
		c.change()
		got := p.visitor(r)
		if got != nil { // The next test covers redirects.
			got.FollowsRedirects, got.OwnDomains = false, ""
		}
		assert.Equal(t, c.want, got, name)
	}
}

func TestOnlyANewReleaseHasItsRedirectsFollowed(t *testing.T) {
	earlier := &model.Visitor{Domain: "a.test"}
	follower := &model.Visitor{Domain: "a.test", FollowsRedirects: true, OwnDomains: "a.test"}
	var p *planner
	var r *record.Rollout
	for name, c := range map[string]struct {
		change func()
		within []string // nil if no redirect is followed
	}{
		"a new release":          {func() {}, []string{"a.test", "b.test"}},
		"redirect_to":            {func() { p.Settings.RedirectTo = "b.test" }, []string{"b.test"}},
		"an older release":       {func() { r.LastVisitor = earlier }, nil},
		"its restart":            {func() { r.Revision.Visitor = earlier }, nil},
		"its undo":               {func() { r.Action, r.LastVisitor = model.Rollback, earlier }, nil},
		"a newer release, again": {func() { r.LastVisitor = follower }, []string{"a.test", "b.test"}},
		"a newer one's restart":  {func() { r.Revision.Visitor = follower }, []string{"a.test"}},
	} {
		p = newTestPlanner()
		p.Settings.Domains = []string{"a.test", "b.test"}
		r = p.request("new", model.Deploy)
		r.Progress.Hosts = []string{"web1"}
		c.change()
		got := p.visitor(r)
		assert.Equal(t, strings.Join(c.within, " "), got.OwnDomains, name)
		assert.Equal(t, c.within != nil, got.FollowsRedirects, name)
	}
}
