// This file tests, in virtual time, how the hosts get the console's public domain name, and that no environment can take that domain.

package services

import (
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const localConsole = "console.localhost"

// withConsole returns an option that sets the console's domain to *name, which is read each time a daemon starts.
// These tests send no requests to that domain, because the simulated API has no TLS and no real network listener.
func withConsole(name *string) func(*config.Config) {
	return func(cfg *config.Config) { cfg.Console.Name = *name }
}

func (w *world) consoleState() model.Domain {
	var list model.DomainList
	w.via.Call(http.MethodGet, "/v1/domains", nil, &list)
	return list.Console()
}

// daemonsOf returns the number of daemons to which host h can forward console requests. It returns -1
// if h does not serve the console under the given domain name, or has no certificate for it.
func daemonsOf(h *hosttest.Host, name string) int {
	var stored struct {
		List []struct {
			Name, PEM string
			Daemons   []json.RawMessage
		}
	}
	file, err := os.ReadFile(filepath.Join(h.Dir(), "environments", "_fleet", "console", "domains.json"))
	if err != nil || json.Unmarshal(file, &stored) != nil || len(stored.List) != 1 || stored.List[0].Name != name || stored.List[0].PEM == "" {
		return -1
	}
	return len(stored.List[0].Daemons)
}

func (w *world) awaitConsole(name string, daemons int, hosts ...*hosttest.Host) {
	w.t.Helper()
	w.Await("the hosts have the console's daemons", func() bool {
		return !slices.ContainsFunc(hosts, func(h *hosttest.Host) bool { return daemonsOf(h, name) != daemons })
	})
}

func (w *world) restartOnlyDaemon() {
	w.via.Stop()
	require.NoError(w.t, w.via.Start(daemon.Start{}))
	w.ActiveAbove(role, 0, w.via)
}

func TestEnvironmentCannotUseTheConsolesDomain(t *testing.T) {
	name := localConsole
	inWorldWith(t, 1, withConsole(&name), func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.awaitConsole(name, 1, w.Hosts...)
		w.Await("the name is ready", func() bool { return w.consoleState().Works() })
		var environments model.EnvironmentList
		w.via.Call(http.MethodGet, "/v1/environments", nil, &environments)
		require.Len(t, environments.Environments, 1)
		for _, h := range w.Hosts {
			require.Equal(t, http.StatusOK, h.CheckReadiness())
		}

		other := model.Settings{Name: "blog/production", Hosts: []string{rollouts.Label}, Domains: []string{name}}
		require.Contains(t, w.refusal("/v1/environments", other), "is the name of the fleet's console")
		other.Domains, other.Listen = nil, ":443"
		require.Contains(t, w.refusal("/v1/environments", other), "a port that the domains of the console need")
		require.Contains(t, w.refusal("/v1/environments/_fleet/console/stop", model.RolloutRequest{}), "is not an environment's name")

		t.Log("the console cannot take an application's name either")
		w.set(func(s *model.Settings) { s.Listen, s.Domains = "", []string{"shop.localhost"} })
		version := w.try(good, model.Live).Version
		name = "shop.localhost"
		w.restartOnlyDaemon()
		require.Contains(t, w.finds("FY-DOMAIN-020").Evidence, "the environment shop/production has this name")
		w.Await("the hosts forget the console", func() bool {
			return !slices.ContainsFunc(w.Hosts, func(h *hosttest.Host) bool {
				_, err := os.Stat(filepath.Join(h.Dir(), "environments", "_fleet", "console"))
				return err == nil
			})
		})
		w.Await("the application has kept its name", func() bool {
			_, got := w.Hosts[0].Visit("https://shop.localhost/")
			return got == version
		})

		t.Log("without the setting, an application may have the former name")
		name = ""
		w.restartOnlyDaemon()
		require.Zero(t, w.consoleState())
		w.set(func(s *model.Settings) { s.Listen, s.Domains = "", []string{localConsole} })
	})
}

func TestConsoleDomainIsUpdatedWhenDaemonsAndHostsChange(t *testing.T) {
	sample.Long(t)
	inWorldWith(t, 3, withConsole(new(localConsole)), func(t *testing.T, w *world) {
		old := w.Hosts[2]
		old.HideCapability("console")
		old.Reboot()
		w.writeSecretKey()
		w.awaitConsole(localConsole, 3, w.Hosts[:2]...)
		w.Await("an outdated keeper does not hold the name up", func() bool { return w.consoleState().Works() })

		t.Log("a row of a former member is deleted, and a lost row comes back")
		w.exec(`INSERT INTO forge.console_daemons VALUES ('former', 'console.localhost', '{"node": "former"}');
DELETE FROM forge.console_daemons WHERE node = (SELECT min(node) FROM forge.console_daemons)`)
		w.Await("the rows are those of the members", func() bool {
			return w.count(`SELECT count(*) FROM forge.console_daemons HAVING bool_and(node <> 'former') UNION ALL SELECT 0`) == 3
		})

		old.HideCapability("")
		old.Reboot()
		w.awaitConsole(localConsole, 3, w.Hosts...)
		require.Zero(t, w.finding("FY-DOMAIN-020"))
	})
}
