// This file tests the decisions of ship, which are pure functions.

package ship

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestNewEnvironmentSelectsAllHosts(t *testing.T) {
	for name, c := range map[string]struct{ first, second, want, unlabelled []string }{
		"a shared label":        {[]string{"env=production", "db"}, []string{"env=production"}, []string{"env=production"}, nil},
		"no shared label":       {[]string{"a"}, nil, []string{"serves=shop/live"}, []string{"one", "two"}},
		"another environment's": {[]string{"serves=blog/live"}, []string{"serves=blog/live"}, []string{"serves=shop/live"}, []string{"one", "two"}},
	} {
		hosts := []model.Host{{Name: "one", Labels: c.first}, {Name: "two", Labels: c.second}}
		labels, unlabelled := selectAll("shop/live", hosts)
		require.Equal(t, c.want, labels, name)
		require.Equal(t, c.unlabelled, unlabelled, name)
	}
}

func TestShipWaitsForACertificateOnlyWhileOneCanStillBeIssued(t *testing.T) {
	now := time.Now()
	deadline := now.Add(time.Minute)
	for name, c := range map[string]struct {
		domain      model.Domain
		at          time.Time
		done, fails bool
	}{
		"ready":             {model.Domain{State: model.DomainReady}, now, true, false},
		"ordered":           {model.Domain{State: model.DomainWaiting}, now, false, false},
		"retried soon":      {model.Domain{State: model.DomainWaiting, NextOrder: now.Add(time.Second)}, now, false, false},
		"retried late":      {model.Domain{State: model.DomainWaiting, NextOrder: now.Add(time.Hour)}, now, false, true},
		"on its way":        {model.Domain{State: model.DomainWaiting, NextOrder: now.Add(time.Hour), Certificate: &model.Certificate{}}, now, false, false},
		"failing":           {model.Domain{State: model.DomainFailing}, now, false, true},
		"past the deadline": {model.Domain{State: model.DomainWaiting}, now.Add(time.Hour), false, true},
	} {
		done, _, err := judgeDomains([]model.Domain{c.domain}, c.at, deadline)
		require.Equal(t, c.done, done, name)
		require.Equal(t, c.fails, err != nil, name)
	}
}

func TestServiceFileIsGeneratedOnlyWhereNobodyHasWrittenOne(t *testing.T) {
	fresh, running := &model.Environment{}, &model.Environment{Live: &model.Rollout{}}
	withPort := Request{Sources: releasefiles.Sources{Port: 3000}}
	for name, c := range map[string]struct {
		request Request
		found   facts
		want    bool
	}{
		"a new site":      {Request{Domains: []string{"a.example"}}, facts{lacksServiceFile: true}, true},
		"a first version": {withPort, facts{existing: fresh, lacksServiceFile: true}, true},
		"wrong folder":    {Request{}, facts{existing: fresh, lacksServiceFile: true}, false},
		"there is a file": {withPort, facts{existing: fresh}, false},
		"live has a file": {withPort, facts{existing: running, lacksServiceFile: true}, false},
		"live has none":   {Request{}, facts{existing: running, lacksServiceFile: true, lastWasGenerated: true}, true},
	} {
		require.Equal(t, c.want, generatesServiceFile(c.request, c.found), name)
	}
}

func TestOptionWithoutEffectIsRefused(t *testing.T) {
	direct, following := model.Settings{}, model.Settings{Follow: "shop/stable"}
	volumes := &[]string{"uploads"}
	for name, c := range map[string]struct {
		request  Request
		settings model.Settings
		want     error
	}{
		"both, directly":  {Request{Absent: new(1), DropVolumes: volumes}, direct, nil},
		"absent, channel": {Request{Absent: new(1)}, following, &UnusableError{OptionAbsent}},
		"drop, channel":   {Request{DropVolumes: volumes}, following, &UnusableError{OptionDropVolumes}},
		"release only":    {Request{DropVolumes: volumes, NoDeploy: true}, direct, &UnusableError{OptionDropVolumes}},
		"port and file":   {Request{Sources: releasefiles.Sources{Port: 80}}, direct, &UnusableError{OptionPort}},
	} {
		_, err := decide(c.request, facts{existing: &model.Environment{Settings: c.settings}})
		require.Equal(t, c.want, err, name)
	}
}

func TestShipJoinsOnlyARolloutThatStandsForItsRelease(t *testing.T) {
	created := time.Now()
	of := func(version string, state model.State) model.Rollout {
		return model.Rollout{ID: version + " " + string(state), Version: version, State: state, RequestedAt: created}
	}
	live, running := of("2", model.Live), of("2", model.Running)
	aborted, undone, deleted := running, live, live
	aborted.AbortedBy = "admin"
	undone.Undone = true
	deleted.RequestedAt = created.Add(-time.Hour)
	type history = []model.Rollout
	for name, c := range map[string]struct {
		environment model.Environment
		history     history
		want        *model.Rollout
	}{
		"in progress":          {model.Environment{}, history{running}, &running},
		"being aborted":        {model.Environment{}, history{aborted}, nil},
		"it has failed":        {model.Environment{}, history{of("2", model.Reverted)}, nil},
		"it was rolled back":   {model.Environment{}, history{of("1", model.Live), undone}, &undone},
		"live":                 {model.Environment{Live: &live}, history{live}, &live},
		"live, but replaced":   {model.Environment{Live: &live}, history{of("3", model.Running), live}, nil},
		"live, new settings":   {model.Environment{Live: &live, Changed: true}, history{live}, nil},
		"an earlier release 2": {model.Environment{Live: &deleted}, history{deleted}, nil},
	} {
		got := rolloutToJoin(c.environment, c.history, release.Release{Version: "2", CreatedAt: created})
		require.Equal(t, c.want, got, name)
	}
}
