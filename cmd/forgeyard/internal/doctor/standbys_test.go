// This file tests doctor's finding about PostgreSQL standbys, and how the standbys affect its forecast for the loss of a machine.

package doctor

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/store"
)

// replication returns a replication state with the primary on db1, and one standby for each of the given states, on db2, db3 and so on.
func replication(senders, required int, states ...store.ServerState) store.Replication {
	r := store.Replication{Senders: senders, Required: required}
	for i, state := range append([]store.ServerState{store.ServerPrimary}, states...) {
		host := fmt.Sprint("db", i+1)
		r.Servers = append(r.Servers, store.Server{Host: host, Address: host + ":5432", State: state, Problem: "the cause"})
	}
	return r
}

func TestMissingStandbyIsReported(t *testing.T) {
	const streaming, stalled, silent = store.ServerStreaming, store.ServerStalled, store.ServerSilent
	for name, c := range map[string]struct {
		replication store.Replication
		want        health.Severity
	}{
		"both stream":                   {replication(2, 1, streaming, streaming), ""},
		"one address":                   {store.Replication{Required: 1}, ""},
		"two addresses of one server":   {replication(0, 0, store.ServerPrimary), ""},
		"one is slow to answer":         {replication(2, 1, streaming, silent), ""},
		"one has had no power":          {replication(1, 1, streaming, silent), warning},
		"one is connected, but lags":    {replication(2, 1, streaming, stalled), warning},
		"none is needed for a commit":   {replication(0, 0, stalled, stalled), warning},
		"none is left for a commit":     {replication(0, 1, stalled, stalled), failure},
		"commits wait for both of them": {replication(1, 2, streaming, stalled), failure},
	} {
		in := installed()
		in.Replication = c.replication
		found := standbys(in)
		if c.want == "" {
			require.Empty(t, found, name)
			continue
		}
		require.Equal(t, c.want, found[0].Severity, name)
		require.Contains(t, found[0].Evidence, "db3:5432: the cause", name)
		alarms := alarmsOf(in)
		require.Contains(t, alarms.Active, found[0], name)
		in.Replication = store.Replication{}
		require.False(t, alarmsOf(in).Ended(found[0]), "%s: an examination that timed out ends no alarm", name)
		in.Replication = replication(2, 1, streaming, streaming)
		require.True(t, alarmsOf(in).Ended(found[0]), name)
	}
}

func TestMachineLossPredictionCountsOnlyStreamingStandbys(t *testing.T) {
	const streaming, stalled, silent = store.ServerStreaming, store.ServerStalled, store.ServerSilent
	const down, degraded = diagnosis.ImpactDown, diagnosis.ImpactDegraded
	for name, c := range map[string]struct {
		replication store.Replication
		lose        string
		want        diagnosis.Impact
		reason      string
	}{
		"one of two standbys":              {replication(2, 1, streaming, streaming), "db2", degraded, "remaining servers are db1, db3"},
		"the primary of three":             {replication(2, 1, streaming, streaming), "db1", degraded, "until a standby is promoted"},
		"the primary of two":               {replication(1, 1, streaming), "db1", degraded, "until a standby is promoted"},
		"the last streaming standby":       {replication(1, 1, streaming, stalled), "db2", down, "db3 is not streaming"},
		"beside a standby that just died":  {replication(2, 1, streaming, silent), "db2", down, "db3 is not streaming"},
		"the primary, with one standby":    {replication(1, 1, streaming, stalled), "db1", down, "db3 is not streaming"},
		"the primary, with none":           {replication(0, 0, stalled, stalled), "db1", down, "no standby"},
		"the stalled standby itself":       {replication(1, 1, streaming, stalled), "db3", degraded, "remaining servers are db1, db2"},
		"the last asynchronous standby":    {replication(1, 0, streaming, stalled), "db2", degraded, "remaining servers are db1"},
		"beside a standby that is unnamed": {replication(3, 1, streaming, stalled), "db2", degraded, "remaining servers are db1"},
	} {
		var l Locations
		for _, s := range c.replication.Servers {
			l.PostgresHosts = append(l.PostgresHosts, s.Host)
		}
		l.setReplication(c.replication, func(host string) string { return host })
		got := l.postgresWithout(func(host string) bool { return host == c.lose })
		require.Equal(t, c.want, got.Impact, name)
		require.Contains(t, got.Reason, c.reason, name)
		require.NotRegexp(t, "remaining.*"+c.lose, got.Reason, name)
	}
}

func TestSynchronousStandbyIsAdvisedOnlyIfOneIsStreaming(t *testing.T) {
	for name, c := range map[string]struct {
		replication store.Replication
		isAdvised   bool
	}{
		"one server":             {store.Replication{}, false},
		"a stalled standby":      {replication(0, 0, store.ServerStalled), false},
		"a streaming standby":    {replication(1, 0, store.ServerStreaming), true},
		"one that the DSN omits": {store.Replication{Senders: 1}, true},
	} {
		w := healthy()
		w.Database.Synchronous, w.Replication = false, c.replication
		require.Equal(t, c.isAdvised, len(durability(w.input())) > 0, name)
	}
}
