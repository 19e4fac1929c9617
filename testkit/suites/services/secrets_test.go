// This file tests stored secrets of an environment: which versions each instance runs with, and who gets them.

package services

import (
	"bytes"
	"encoding/json"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/secret"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/hosttest"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const withSecret = "run: [serve, print=PASSWORD, reject=PASSWORD]\nsecrets: [PASSWORD]" + probed

func (w *world) store(value string) {
	w.via.Call(http.MethodPost, "/v1/secrets",
		stored.SetRequest{Scope: stored.Scope{Environment: production}, Values: map[string]string{"PASSWORD": value}}, nil)
}

// runWith waits until each host runs one process, whose secret has this value.
func (w *world) runWith(value string, hosts ...*hosttest.Host) {
	w.t.Helper()
	for _, h := range hosts {
		w.Await(h.Name+" runs with the value", func() bool {
			values := h.Variables(production, "PASSWORD")
			return len(values) == 1 && values[0] == value
		})
	}
}

func secretFiles(h *hosttest.Host) []string {
	files, _ := filepath.Glob(filepath.Join(h.Dir(), "environments", "*", "*", "secrets", "*"))
	return files
}

func TestServiceInstancesKeepTheSecretValuesThatTheyStartedWith(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		require.NoError(t, os.WriteFile(w.SecretKeyFile(), []byte(secret.NewKey()), 0o600))
		web, stranger := w.Hosts[:3:3], w.StartHost("stranger")
		defer func(all []*hosttest.Host) { w.Hosts = all }(w.Hosts) // restore the list of hosts, so that the fleet stops all of them
		w.Hosts = web
		w.label(stranger.Name, model.LabelRequest{Add: []string{"other"}})
		w.set(func(s *model.Settings) { s.Name, s.Hosts = "shop/staging", []string{"other"} })
		first := strings.Repeat("sesame \"a\" 'ä'\n", 4096)
		require.Len(t, first, 64<<10)
		w.store(first)
		version := w.release(withSecret)

		one := w.ends(w.request(model.Deploy, model.RolloutRequest{Version: version}), model.Live)
		w.runWith(first, web...)
		var logs model.Logs
		w.via.Call(http.MethodGet, envPath+"/logs", nil, &logs)
		require.Contains(t, logs.Hosts[0].Text, "PASSWORD=***")
		info, err := os.Stat(secretFiles(web[0])[0])
		require.NoError(t, err)
		require.EqualValues(t, 0o600, info.Mode().Perm())

		t.Log("another environment's host gets nothing for the same release")
		var elsewhere model.Rollout
		w.via.Call(http.MethodPost, "/v1/environments/shop/staging/deploy", model.RolloutRequest{Version: one.Version}, &elsewhere)
		require.Contains(t, w.ends(elsewhere, model.Reverted).Reason, "forgeyard secret set PASSWORD --env shop/staging")
		require.Empty(t, secretFiles(stranger))
		for host, want := range map[string]string{stranger.Name: "not part of any revision assigned to this host", web[0].Name: "sesame"} {
			// The error is ignored, because fetch reports even the normal end of the stream as an error.
			answer, _ := w.fetch(pki.KindHost, host, production, bytes.NewBufferString("secrets:"+one.ID))
			require.Contains(t, answer, want)
		}

		t.Log("neither a crash nor a reboot applies a new value, and a host boots without the fleet")
		<-time.After(10 * time.Second) // wait for the watch period to pass
		w.store("wrong sesame")
		require.Equal(t, []string{"PASSWORD"}, w.environment().NewerSecrets)
		require.True(t, web[0].KillProcess(production, one.Version))
		w.Net.Isolate(web[1].Address())
		web[1].Reboot()
		<-time.After(8 * time.Second)
		w.runWith(first, web...)
		w.Heal()
		w.awaitPresent(4)

		t.Log("a wrong value leaves the old process serving")
		stop := w.visit()
		failed := w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Reverted)
		stop()
		w.runWith(first, web...)
		w.store("second sesame")
		require.Equal(t, one.Revision, w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live).Revision)
		w.runWith("second sesame", web...)
		require.Empty(t, w.environment().NewerSecrets)
		w.Await("the old values are deleted", func() bool { return len(secretFiles(web[0])) == 1 })

		t.Log("the watch goes back to the prior values, and a rollback by hand takes the newest")
		w.store("third sesame")
		w.try(strings.Replace(withSecret, "serve,", "serve, die-after=4s,", 1), model.Live)
		w.Await("the watch has rolled back", func() bool { return w.environment().Live.Action == model.Rollback })
		w.runWith("second sesame", web...)
		w.try(withSecret, model.Live)
		w.runWith("third sesame", web...)
		w.store("fourth sesame")
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		w.runWith("fourth sesame", web...)

		t.Log("a file on the host wins, and a rollback outlives a removal")
		web[2].SetSecret(production, "PASSWORD", "from a file")
		var plan model.Plan
		w.via.Call(http.MethodGet, envPath+"/plan?version="+w.release(withSecret), nil, &plan)
		require.Empty(t, plan.Problems)
		require.Equal(t, []string{"web3: its file PASSWORD overrides the stored secret"}, plan.Notes)
		w.deploy()
		w.via.Call(http.MethodPost, "/v1/secret-removals", stored.RemoveRequest{Scope: stored.Scope{Environment: production}, Names: []string{"PASSWORD"}}, nil)
		w.Await("no values are left", func() bool { return len(secretFiles(web[0]))+len(secretFiles(web[2])) == 0 })
		w.ends(w.request(model.Rollback, model.RolloutRequest{}), model.Live)
		w.runWith("fourth sesame", web[:2]...)
		w.runWith("from a file", web[2])

		answers, err := json.Marshal([]any{logs, failed, plan, w.environment()})
		require.NoError(t, err)
		require.NotContains(t, string(answers), "sesame")
		require.Zero(t, w.count(`
SELECT count(*) FROM pg_tables WHERE schemaname = 'forge' AND query_to_xml(format('SELECT t::text FROM forge.%I t', tablename), true, false, '')::text ~ 'sesame|736573616d65'`))
	})
}

func TestBackupSecretsCountAsInUse(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.startDatabase(dumping)
		w.withBackup()
		var change stored.Change
		request := stored.RemoveRequest{Scope: stored.Scope{Environment: production}, Names: []string{"RESTIC_PASSWORD"}}
		w.via.Call(http.MethodPost, "/v1/secret-removals", request, &change)
		require.Equal(t, []string{"the backup"}, change.Secrets[0].UsedBy)
		require.Equal(t, []string{"RESTIC_PASSWORD is used by the backup; backups and restores fail without it"}, change.Warnings)
	})
}
