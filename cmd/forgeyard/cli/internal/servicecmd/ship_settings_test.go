// This file tests the decisions of forgeyard ship --domain.

package servicecmd

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestNewEnvironmentSelectsAllHosts(t *testing.T) {
	for name, c := range map[string]struct{ first, second, want, unlabelled []string }{
		"a shared label":        {[]string{"env=production", "db"}, []string{"env=production"}, []string{"env=production"}, nil},
		"no shared label":       {[]string{"a"}, nil, []string{"serves=shop/live"}, []string{"one", "two"}},
		"another environment's": {[]string{"serves=blog/live"}, []string{"serves=blog/live"}, []string{"serves=shop/live"}, []string{"one", "two"}},
	} {
		got := onAllHosts("shop/live", []model.Host{{Name: "one", Labels: c.first}, {Name: "two", Labels: c.second}})
		require.Equal(t, c.want, got.Hosts, name)
		require.Equal(t, c.unlabelled, got.unlabelled, name)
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
