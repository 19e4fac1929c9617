// This file tests the setting `routes` on a fleet: who may set it, what protects it, and what it means for its target.

package services

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// In these tests, frontend has the domain, and production is the target of its route.
const (
	shopURL  = "http://shop.example.org"
	apiRoute = "routes: {/api: " + production + "}"
)

// ownerFile writes a file of the environment frontend with extra lines, and returns the command that applies it.
func (w *world) ownerFile(lines ...string) []string {
	const head = "name: " + frontend + "\nhosts: [" + frontendLabel + "]\ndomains: [shop.example.org]\ntls: none\n"
	return []string{"env", "set", w.fileWith(head + "rollout: {watch: 1s}\n" + strings.Join(lines, "\n"))}
}

// deployOwner deploys frontend to all hosts without routes, and returns its version.
func (w *world) deployOwner(operator *pipeline) (version string) {
	for _, h := range w.Hosts {
		w.label(h.Name, model.LabelRequest{Add: []string{frontendLabel}})
	}
	version = w.release(good)
	operator.exits(0, "stored", w.ownerFile()...)
	operator.exits(0, passed, "env", "deploy", frontend, version, "--wait-for-watch")
	return version
}

// requireAnswers checks what every host answers for a path of the domain right now.
func (w *world) requireAnswers(path string, status int, version string) {
	w.t.Helper()
	for _, h := range w.Hosts {
		gotStatus, gotVersion := h.Visit(shopURL + path)
		require.Equal(w.t, status, gotStatus, h.Name)
		require.Equal(w.t, version, gotVersion, h.Name)
	}
}

func TestRouteAppliesAtOnceAndOnlyNoneRemovesIt(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		page := w.deployOwner(operator)
		operator.exits(0, "has not been deployed yet", w.ownerFile(apiRoute)...)
		w.requireAnswers("/api/x", http.StatusServiceUnavailable, "")

		t.Log("the target accepts only the owner's domain, also in its health check")
		api := w.try("run: [serve, host=shop.example.org]"+probed, model.Live).Version
		w.Await("all hosts have switched", func() bool { return hostsAt(w.environment(), api) == len(w.Hosts) })
		w.requireAnswers("/api/x", http.StatusOK, api)
		w.requireAnswers("/apiary", http.StatusOK, page)
		operator.exits(0, "shop.example.org/api comes from "+frontend, "env", "status", production)

		t.Log("older files and older clients keep it")
		operator.exits(0, "keeping the routes", w.ownerFile()...)
		operator.exits(0, "keeping the routes", w.ownerFile("routes: {/auth: "+production+"}")...)
		w.set(func(s *model.Settings) {
			s.Name, s.Hosts, s.Listen = frontend, []string{frontendLabel}, ""
			s.Domains, s.TLS = []string{"shop.example.org"}, model.TLSNone
		})
		w.requireAnswers("/api", http.StatusOK, api)
		w.requireAnswers("/auth", http.StatusOK, api)
		operator.exits(0, "stored", w.ownerFile("routes: {/auth: none}")...)
		w.requireAnswers("/auth", http.StatusOK, page)

		t.Log("a host follows it after a reboot without the daemons")
		w.Hosts[0].Stop()
		w.Hosts[0].StartKeeper()
		w.Await("it serves", func() bool { _, version := w.Hosts[0].Visit(shopURL + "/api"); return version == api })
		w.Hosts[0].StartLink()
		w.awaitPresent(3)

		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.runOnly()
		w.requireAnswers("/api", http.StatusServiceUnavailable, "")
		operator.exits(1, "FY-SVC-036", "env", "delete", production, "--yes")
		operator.exits(0, "removes routes", w.ownerFile("routes: none")...)
		w.requireAnswers("/api", http.StatusOK, page)
		operator.exits(0, "", "env", "delete", production, "--yes")
	})
}

func TestShipWaitsUntilTheHostsFollowARoute(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		w.deployOwner(operator)
		service := filepath.Join(t.TempDir(), model.DefaultServiceFile)
		require.NoError(t, os.WriteFile(service, []byte(good), 0o600))
		ship := func(routes string) []string {
			return []string{"ship", frontend, "--service", service, "--settings", w.ownerFile(routes)[2]}
		}
		operator.exits(0, "/api answers 503", ship(apiRoute)...)
		const page = "/console/environments/" + frontend
		require.Contains(t, w.browse(page, nil), "/api answers 503")
		require.Regexp(t, `answers 503.*\n.*/api</strong> goes to <a`, w.browse(page+"?tab=hosts", nil))

		t.Log("the version is live already, so no rollout would notice the absent host")
		w.Hosts[2].KillLink()
		w.awaitPresent(2)
		operator.exits(1, "FY-SVC-015", ship("routes: {/api: none}")...)
	})
}

func hostsAt(e model.Environment, version string) (count int) {
	for _, h := range e.Hosts {
		if h.Version == version && h.Current {
			count++
		}
	}
	return count
}

func TestRoutesThatCannotWorkAreRefused(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		w.deployOwner(operator)
		refuses := func(want string, command ...string) {
			t.Helper()
			require.Contains(t, operator.exits(1, "FY-SVC-036", command...), want)
		}
		file := func(name string, lines ...string) []string {
			head := "name: " + name + "\nhosts: [" + rollouts.Label + "]\n"
			return []string{"env", "set", w.fileWith(head + strings.Join(lines, "\n"))}
		}
		refuses("no environment api/typo", w.ownerFile("routes: {/api: api/typo}")...)
		operator.exits(0, "stored", file("shop/worker")...)
		refuses("listen: private:8000", w.ownerFile("routes: {/api: shop/worker}")...)
		w.label("web3", model.LabelRequest{Remove: []string{rollouts.Label}})
		refuses("none on web3", w.ownerFile(apiRoute)...)
		w.label("web3", model.LabelRequest{Add: []string{rollouts.Label}})

		manager := w.withToken("frontend", "--permission", "env.manage:"+frontend, "--permission", "env.read:"+frontend)
		code, out := manager.try(t.Context(), w.ownerFile(apiRoute)...)
		require.NotZero(t, code)
		require.Contains(t, out, "also needs the permission env.manage")
		operator.exits(0, "stored", w.ownerFile(apiRoute)...)
		manager.exits(0, "stored", w.ownerFile(apiRoute, "env: {A: b}")...)
		manager.exits(0, "", w.ownerFile(apiRoute, "access: {addresses: [203.0.113.7]}")...)
		for _, opening := range []string{"access: none", "access: {addresses: [0.0.0.0/0]}"} {
			manager.exits(7, "the rule also protects", w.ownerFile(apiRoute, opening)...)
		}
		operator.exits(0, "", w.ownerFile(apiRoute, "access: none")...)

		const named = "domains: [other.example.org]\ntls: none"
		refuses("do not chain", file("shop/other", named, "routes: {/shop: "+frontend+"}")...)
		refuses("do not chain", file(production, named, "routes: {/x: shop/worker}")...)
		refuses("needs `listen` or `domains`", file(production)...)
		refuses("must therefore stay on", "env", "set", w.fileWith("name: "+production+"\nhosts: [none]\nlisten: 8080"))
		tcp := w.try("run: [serve]\nprotocol: tcp", model.Refused)
		require.Contains(t, tcp.Reason, "does not serve HTTP")

		t.Log("a copy routes only to a copy")
		const copied = "copy_of: " + frontend
		refuses("is a copy", file("shop/staging", named, copied, apiRoute)...)
		operator.exits(0, "stored", file("shop/staging-api", "listen: 8081", "copy_of: "+production)...)
		operator.exits(0, "stored", file("shop/staging", named, copied, "routes: {/api: shop/staging-api}")...)
		refuses("only to an environment with copy_of", file("shop/staging-api", "listen: 8081", "copy_of: none")...)
	})
}

func TestRouteAndDeletionOfItsTargetExcludeEachOther(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		for range 10 {
			w.set(func(*model.Settings) {})
			operator.exits(0, "stored", w.ownerFile("routes: none")...)
			var both sync.WaitGroup
			var routed, deleted int
			route := w.ownerFile(apiRoute)
			both.Go(func() { routed, _ = (&pipeline{w: w}).try(t.Context(), route...) })
			both.Go(func() { deleted, _ = (&pipeline{w: w}).try(t.Context(), "env", "delete", production, "--yes") })
			both.Wait()
			require.NotEqual(t, routed == 0, deleted == 0, "exactly one of them succeeds")
		}
	})
}

func TestReadinessCountsATargetWithoutADomain(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator, api := &pipeline{w: w}, w.deploy()
		w.deployOwner(operator)
		repair := w.crashInALoop(w.Hosts[0], api)
		<-time.After(10 * time.Second)
		require.Equal(t, "200 200 200", w.readiness(), "without a route, no visitor needs it")
		operator.exits(0, "stored", w.ownerFile(apiRoute)...)
		w.awaitReadiness("503 200 200", 5*time.Second)
		repair()
		w.awaitReadiness("200 200 200", 2*time.Minute)

		t.Log("a host that loses the target")
		w.label("web3", model.LabelRequest{Remove: []string{rollouts.Label}})
		w.awaitReadiness("200 200 503", 10*time.Second)
		require.Contains(t, w.finds("FY-SVC-035").Evidence, "there is none on web3")
		code, out := operator.try(t.Context(), "env", "deploy", frontend, w.release(good), "--wait")
		require.NotZero(t, code)
		require.Contains(t, out, "forgeyard host label web3 "+rollouts.Label)
		w.label("web3", model.LabelRequest{Add: []string{rollouts.Label}})
		w.awaitReadiness("200 200 200", 10*time.Second)

		w.ends(w.request(model.Stop, model.RolloutRequest{}), model.Live)
		w.runOnly()
		require.Equal(t, "200 200 200", w.readiness(), "a stopped target takes no host out")
	})
}

func TestTargetsWatchIsRepeatedAfterTheOwnersMaintenance(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		operator := &pipeline{w: w}
		w.deploy()
		w.deployOwner(operator)
		operator.exits(0, "stored", w.ownerFile(apiRoute)...)
		operator.exits(0, "", "env", "maintenance", "on", frontend)
		w.requireAnswers("/api", http.StatusServiceUnavailable, "")
		w.try("run: [serve, answer-500]"+probed, model.Live)
		<-time.After(20 * time.Second)
		operator.exits(0, "", "env", "maintenance", "off", frontend)
		for range 50 {
			w.Hosts[0].Visit(shopURL + "/api")
		}
		w.Await("the watch fails", func() bool {
			return w.count(`SELECT count(*) FROM forge.host_reports WHERE report ? 'watch_failure'`) > 0
		})
	})
}
