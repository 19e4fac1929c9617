// This file tests which modules of an embedder are rejected, and how a module's background work is run.

package daemon

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestModulesWithBadNamesAreRefused(t *testing.T) {
	role := func(r fsm.Role) *actors.RoleSpec { return &actors.RoleSpec{Role: r} }
	set := &moduleSet{modules: []Module{{Name: "first", Role: role(128), RoleName: "First"}}}
	require.NoError(t, set.checkModule(Module{Name: "m", Role: role(129), RoleName: "Second", Permissions: []access.Permission{"m.read"}}))
	for want, m := range map[string]Module{
		"unique, non-empty name":                {Name: "first"},
		`"run.everything" must be AREA.VERB`:    {Name: "m", Permissions: []access.Permission{"run.everything"}},
		`"root" must be AREA.VERB`:              {Name: "m", Permissions: []access.Permission{"root"}},
		`"Lonely" needs a role`:                 {Name: "m", RoleName: "Lonely"},
		`"two words" needs a role`:              {Name: "m", Role: role(129), RoleName: "two words"},
		"another role is named First":           {Name: "m", Role: role(129), RoleName: "first"},
		"another role is named SchedulerLeader": {Name: "m", Role: role(129), RoleName: "SchedulerLeader"},
	} {
		require.ErrorContains(t, set.checkModule(m), want)
	}
}

func TestFailedBackgroundWorkStopsTheDaemon(t *testing.T) {
	d := New(config.Config{}, Start{}, Outside{Logger: slog.New(slog.DiscardHandler), Now: time.Now})
	broken := errors.New("broken")
	set := moduleSet{life: d.life}
	set.add(Module{Name: "m", Background: []actors.Service{{Name: "work", Run: func(context.Context) error { return broken }}}})
	require.ErrorIs(t, <-d.Failed(), broken)
	require.NoError(t, d.Stop(t.Context()))
}

func TestBackgroundWorkRestartsAfterAPanic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		d := New(config.Config{}, Start{}, Outside{Logger: slog.New(slog.NewTextHandler(&log, nil)), Now: time.Now})
		starts, running := 0, make(chan struct{})
		set := moduleSet{life: d.life}
		set.add(Module{Name: "m", Background: []actors.Service{{Name: "count", Run: func(ctx context.Context) error {
			starts++
			if starts <= 5 {
				panic("boom")
			}
			close(running)
			<-ctx.Done()
			return nil
		}}}})
		select {
		case <-running:
		case err := <-d.Failed():
			t.Errorf("the daemon has ended: %v", err)
		}
		require.NoError(t, d.Stop(t.Context()))
		require.Equal(t, 5, strings.Count(log.String(), "actor=background/m.count reason=boom"))
	})
}
