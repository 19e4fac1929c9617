// This file tests when Docker is restarted, and what is stopped before that.

package machine

import (
	"context"
	"errors"
	"maps"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/internal/container"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// recordingEngine is a fake Docker engine. It records, in minutes, when each container and the engine
// itself were told to stop. Stopping a container takes one minute.
type recordingEngine struct {
	began              time.Time
	services           map[string]*networkReport
	stops              map[string]int
	foreign            []string
	foreignAfter       time.Duration
	unmanaged, failure error
}

func (e *recordingEngine) reset() {
	e.began, e.services, e.stops = time.Now(), map[string]*networkReport{}, map[string]int{}
}

func (e *recordingEngine) record(name string) { e.stops[name] = int(time.Since(e.began).Minutes()) }

func (e *recordingEngine) add(name string, service model.Service, uses ...string) {
	c := &networkReport{ended: make(chan struct{}), command: process.Command{Folder: folder.Folder(name), Service: service, UsedEnvironments: uses}}
	c.command.Interrupt = func(string) { e.record(name); time.AfterFunc(time.Minute, c.close) }
	e.services[name] = c
}

func (e *recordingEngine) list() map[string]*networkReport { return maps.Clone(e.services) }

func (e *recordingEngine) Running(context.Context, []string) ([]string, error) {
	if time.Since(e.began) < e.foreignAfter {
		return nil, nil
	}
	return e.foreign, nil
}

func (e *recordingEngine) CheckRestart(context.Context) error { return e.unmanaged }

func (e *recordingEngine) RestartEngine(context.Context, []container.RuleSet) error {
	e.record("engine")
	return e.failure
}

func TestDockerRestartsAfterItsContainersHaveStoppedInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var e recordingEngine
		var restart dockerRestart
		web, tcp := model.Service{}, model.Service{Protocol: model.ProtocolTCP}
		e.reset()
		e.add("a/shop", web, "a/api", "a/elsewhere")
		e.add("a/api", web, "a/auth")
		e.add("a/auth", web, "a/api")
		e.add("a/pool", tcp, "a/db")
		e.add("a/db", tcp)
		result := make(chan error, 1)
		go func() { result <- restart.run(t.Context(), &e, nil, e.list) }()
		synctest.Wait()
		require.NoError(t, restart.await(t.Context()))
		require.Equal(t, map[string]int{"a/shop": 0, "a/api": 1, "a/auth": 1, "a/pool": 2, "a/db": 3, "engine": 4}, e.stops)
		require.NoError(t, <-result)
	})
}

func TestFailingDockerRestartDoesNotStopServicesRepeatedly(t *testing.T) {
	for want, c := range map[string]struct {
		engine recordingEngine
		stops  map[string]int
	}{
		"also stops mail":   {recordingEngine{foreign: []string{"mail"}}, map[string]int{}},
		"also stops late":   {recordingEngine{foreign: []string{"late"}, foreignAfter: time.Second}, map[string]int{"a/db": 0}},
		"no such unit":      {recordingEngine{unmanaged: errors.New("no such unit")}, map[string]int{}},
		"access was denied": {recordingEngine{failure: errors.New("access was denied")}, map[string]int{"a/db": 0, "engine": 1}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var restart dockerRestart
			e := &c.engine
			e.reset()
			for range 2 {
				e.add("a/db", model.Service{})
				require.ErrorContains(t, restart.run(t.Context(), e, nil, e.list), want)
				require.Equal(t, c.stops, e.stops, want)
				require.NoError(t, restart.await(t.Context()), "the services start again")
			}
		})
	}
}
