// This file tests the life of previews in virtual time: their token, their limits, and faults at each step.

package services

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

var (
	pinnedImage = "image: 127.0.0.1:5000/shop@sha256:" + strings.Repeat("1", 64)
	previewed   = pinnedImage + "\nrun: [serve]\nsecrets: [DATABASE_URL]\nvolumes: {uploads: /uploads}"
)

const previewTemplate = "name: shop/live\nhosts: " + rollouts.Label + `
domains: [shop.example.org]
tls: none
uses: {db: shop/production}
previews: {domain: '{name}.example.org', max: 2, expire: 10m}`

// previewWorld has shop/live with a template, which uses the database shop/production.
type previewWorld struct {
	*world
	admin, ci *pipeline
}

func (w *world) withPreviews() previewWorld {
	w.writeSecretKey()
	p := previewWorld{w, &pipeline{w: w, admin: true}, w.withToken("ci", "--preview", "shop")}
	for scope, name := range map[string]string{production: "POSTGRES_PASSWORD", "shop/previews": "SITE_PASSWORD"} {
		w.via.Call(http.MethodPost, "/v1/secrets",
			stored.SetRequest{Scope: stored.Scope{Environment: scope}, Values: map[string]string{name: "secret"}}, nil)
	}
	w.set(func(s *model.Settings) { s.Listen, s.Rollout.Watch = ":5432", new(model.Duration) })
	w.try(pinnedImage+"\nrun: [serve]\nprotocol: tcp\nvolumes: {data: /data}\nsecrets: [POSTGRES_PASSWORD]", model.Live)
	p.admin.exits(0, "", "env", "set", w.fileWith(previewTemplate))
	return p
}

func (w previewWorld) job(name, service string, more ...string) []string {
	job := w.shipping(service, append(more, "--preview")...)
	job[1] = name
	return job
}

func (w previewWorld) environments() int {
	return w.count(`SELECT count(*) FROM forge.environments WHERE settings ? 'preview' AND NOT deleted`)
}

func TestPreviewsHaveALimitAndExpire(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, plain *world) {
		w := plain.withPreviews()
		require.NotRegexp(t, "warning|no process",
			plain.piping("for-tests").exits(0, "stored", "secret", "set", "MAIL_KEY", "--env", "shop/previews"))
		w.ci.exits(1, "cannot be the name of a preview", w.job("shop/fix_login", previewed)...)
		w.ci.exits(1, "used for something else", w.job(production, previewed)...)
		w.ci.exits(1, "must be a container", w.job("shop/pr-1", good)...)
		w.ci.exits(1, "--env shop/previews", w.job("shop/pr-1", pinnedImage+"\nsecrets: [SITE_PASSWORD]")...)
		w.ci.exits(1, "nothing of it was kept", w.job("shop/pr-1", previewed+"\nbefore: [false]")...)
		require.Zero(t, w.environments())

		w.ci.exits(0, "http://pr-1.example.org", w.job("shop/pr-1", previewed)...)
		w.ci.exits(1, "earlier version still runs", w.job("shop/pr-1", previewed+"\nbefore: [false]")...)
		w.ci.exits(0, "http://pr-2.example.org", w.job("shop/pr-2", previewed)...)
		w.ci.exits(1, "forgeyard env delete shop/pr-1", w.job("shop/pr-3", previewed)...)
		require.Regexp(t, `previews of shop/live\n.*\nshop/pr-1 +ready +http://pr-1`,
			w.admin.exits(0, "", "env", "list"))
		require.Contains(t, w.browse("/console/environments", nil), "http://pr-2.example.org")
		w.admin.exits(1, "only its template", "env", "set", w.fileWith("name: shop/pr-1\nhosts: x\nlisten: 81"))

		t.Log("a job that began before the deletion does not bring it back")
		w.ci.answered = func(r *http.Request) error {
			if r.URL.Path == "/v1/releases" {
				w.admin.exits(0, "is deleted", "env", "delete", "shop/pr-1", "--yes")
			}
			return nil
		}
		w.ci.exits(1, "was deleted after this build had begun", w.job("shop/pr-1", previewed)...)
		require.Equal(t, 2, w.environments())

		t.Log("one without a database runs on one host too")
		w.admin.exits(0, "", "env", "set", w.fileWith(strings.Replace(previewTemplate, "uses:", "#", 1)))
		w.ci.answered = nil
		w.ci.exits(0, "ready", w.job("shop/pr-4", pinnedImage+"\nrun: [serve]")...)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.host_reports
			WHERE environment = 'shop/pr-4' AND report ? 'serving'`))

		<-time.After(11 * time.Minute)
		require.Zero(t, w.environments())
		require.Zero(t, w.count(`SELECT count(*) FROM forge.secrets WHERE scope LIKE '%pr-%' AND NOT removed`))
		require.True(t, w.environment().Hosts[0].Healthy)
	})
}

func TestPreviewTokenIsRefusedOnEveryOtherRoute(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, plain *world) {
		w := plain.withPreviews()
		w.ci.exits(0, "ready", w.job("shop/pr-1", previewed)...)
		live := w.environment().Live
		var api struct {
			Paths map[string]map[string]struct{}
		}
		w.via.Call(http.MethodGet, "/v1/openapi.json", nil, &api)
		values := strings.NewReplacer("{project}", "shop", "{name}", "production", "{environment}", "production",
			"{version}", live.Version, "{id}", live.ID)
		body := `{"project": "shop", "version": "` + live.Version + `"}`
		var admitted []string
		for pattern, methods := range api.Paths {
			path := regexp.MustCompile(`\{.*?\}`).ReplaceAllString(values.Replace(pattern), "x")
			for method := range methods {
				method = strings.ToUpper(method)
				r, err := http.NewRequest(method, "http://"+w.Nodes[0].Name+path, bytes.NewBufferString(body))
				require.NoError(t, err)
				r.Header.Set("Content-Type", "application/json")
				answer, err := w.ci.RoundTrip(r)
				require.NoError(t, err)
				require.NoError(t, answer.Body.Close())
				if answer.StatusCode != http.StatusForbidden {
					admitted = append(admitted, fmt.Sprint(method, " ", pattern))
				}
			}
		}
		slices.Sort(admitted)
		require.Equal(t, []string{
			"GET /health", "GET /livez", "GET /readyz", "GET /status", "GET /v1/cli", "GET /v1/login",
			"GET /v1/previews/{project}/{name}", "GET /v1/shipments/{project}/{environment}", "POST /v1/login",
			"POST /v1/logout", "POST /v1/previews/{project}/{name}", "POST /v1/previews/{project}/{name}/delete",
			"POST /v1/release-files",
		}, admitted)
		var plan release.ShipmentPlan
		r, _ := http.NewRequest(http.MethodGet, "http://"+w.Nodes[0].Name+"/v1/shipments/shop/production", nil)
		answer, err := w.ci.RoundTrip(r)
		require.NoError(t, errors.Join(err, json.NewDecoder(answer.Body).Decode(&plan), answer.Body.Close()))
		require.Len(t, plan.Files, 1, "only the preview's service.yaml")
		require.Nil(t, plan.Live)
		require.Empty(t, plan.Images)

		w.ci.exits(0, "preview", "env", "status", "shop/pr-1")
		w.ci.exits(0, "", "env", "logs", "shop/pr-1")
		w.ci.exits(1, "is not a preview", "env", "delete", production, "--preview")
		var version string
		require.NoError(t, w.sql.QueryRow(t.Context(), `SELECT max(version) FROM forge.rollouts
			WHERE environment = 'shop/pr-1'`).Scan(&version))
		w.admin.exits(1, "only for previews", "env", "deploy", "shop/live", version)
		w.admin.exits(0, "", "release", "channel", "set", "shop/stable")
		w.admin.exits(1, "only for previews", "release", "promote", "shop", version, "--to", "stable")
	})
}

func TestEachStepOfAPreviewOutlastsItsCoordinator(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, plain *world) {
		w := plain.withPreviews()
		creation := []model.Phase{
			"preview place 0 1", "preview place 1 0", "preview deploy 1 1", "preview deploy 2 0", "preview place 2 1",
			"preview deploy 3 1", "preview deploy 4 0",
		}
		erasure := []model.Phase{"preview erase 0 3", "preview erase 0 4", "preview erase 1 0", "preview erase 1 4"}
		killAt := func(phase model.Phase, args ...string) {
			held := &trap{phase: phase, resume: make(chan struct{})}
			w.trap.Store(held)
			ended := make(chan int)
			go func() {
				code, _ := w.ci.try(t.Context(), args...)
				ended <- code
			}()
			w.Await(string(phase), held.reached.Load)
			time.AfterFunc(time.Millisecond, func() { close(held.resume) })
			w.Nodes[0].Kill()
			require.NoError(t, w.Nodes[0].Start(daemon.Start{}))
			require.Zero(t, <-ended)
		}
		for i, phase := range creation {
			name := fmt.Sprint("shop/pr-", i)
			killAt(phase, w.job(name, previewed)...)
			killAt(erasure[i%len(erasure)], "env", "delete", name, "--preview")
			const liveSQL = `SELECT count(*) FROM forge.rollouts
				WHERE environment LIKE '%' || $1 || '%' AND state = 'live'`
			require.Equal(t, 4, w.count(liveSQL, name[len("shop/"):]), "each has started and stopped once")
			require.Zero(t, w.environments())
		}
	})
}

func TestErasureSparesAnEnvironmentThatIsNotThePreviews(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, plain *world) {
		w := plain.withPreviews()
		w.ci.exits(0, "ready", w.job("shop/pr-1", previewed)...)
		_, err := w.sql.Exec(t.Context(), `UPDATE forge.copies
			SET wanted = jsonb_set(wanted, '{members}', '["shop/production"]' || (wanted->'members'))`)
		require.NoError(t, err)
		w.ci.exits(0, "is deleted", "env", "delete", "shop/pr-1", "--preview")
		require.Equal(t, model.Deploy, w.environment().Live.Action)
	})
}

func TestDoctorNamesTheFolderThatAnEarlierCopyHasLeft(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := &pipeline{w: w, admin: true}
		w.set(func(s *model.Settings) { s.Listen, s.Rollout.Watch = "127.0.0.1:5432", new(model.Duration) })
		w.try("run: [serve]\nprotocol: tcp\nvolumes: {data: data}", model.Live)
		w.set(func(s *model.Settings) { s.Listen, s.CopyOf = "127.0.0.1:5432", "shop/live" })
		admin.exits(0, "", "recipe", "remove", production)
		folder := filepath.Join(w.Hosts[0].Dir(), "environments", production)
		isNamed := func() bool {
			_, out := admin.try(t.Context(), "cluster", "doctor", "-o", "json")
			return strings.Contains(out, "sudo rm -r "+folder)
		}
		w.Await("doctor names the folder", isNamed)
		require.NoError(t, os.RemoveAll(folder))
		w.Await("doctor no longer does", func() bool { return !isNamed() })
	})
}
