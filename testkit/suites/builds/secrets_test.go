// This file tests stored secrets of repositories: who gets them, where they never appear, and what becomes of them
// without their key.

package builds

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/secret"
	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	publishing = "jobs: {publish: {argv: [publish], secrets: [TOKEN, KEY]}}"
	// canary is part of every secret's value, so that the test can check that no value has leaked.
	canary = "canary-7f3a91"
	token  = `it's "` + canary + `" $HOME\n`
)

// largeKey is a multi-line secret of 64 KiB that ends in a newline.
var largeKey = strings.Repeat(canary+"ä\n", 4096)

// secretWorld is a test fleet whose daemons have an encryption key for secrets. Its agents print the secrets that each job receives.
type secretWorld struct {
	*world
	api *client.Client
}

func inSecretWorld(t *testing.T, test func(*testing.T, secretWorld)) {
	inWorld(t, options{}, func(t *testing.T, w *world) {
		api, err := client.NewWithTransport([]string{"http://localhost"}, w.via.Client().Transport)
		require.NoError(t, err)
		test(t, secretWorld{w, api})
	})
}

func (w secretWorld) writeKeys(keys ...string) {
	require.NoError(w.t, os.WriteFile(w.SecretKeyFile(), []byte(strings.Join(keys, "\n")), 0o600))
}

func (w secretWorld) set(repository string, values map[string]string) (stored.Change, error) {
	return w.api.SetSecrets(w.t.Context(), stored.SetRequest{Scope: stored.Scope{Repository: repository}, Values: values})
}

func (w secretWorld) mustSet() stored.Change {
	change, err := w.set(shop, map[string]string{"TOKEN": token, "KEY": largeKey})
	require.NoError(w.t, err)
	return change
}

func (w secretWorld) trust(agent string, trusted bool) {
	_, err := w.api.TrustAgent(w.t.Context(), agent, stored.TrustRequest{Trusted: trusted})
	require.NoError(w.t, err)
}

func (w secretWorld) printingAgent(name string) *bubble.Agent {
	return w.agent(name, func(cfg *runner.AgentConfig) {
		noting := cfg.Executor
		cfg.Executor = runner.ExecutorFunc(func(ctx context.Context, task runner.Task, log io.Writer) runner.Exit {
			fmt.Fprintf(log, "<%s> <%s>\n", task.Env["TOKEN"], task.Env["KEY"])
			return noting.Run(ctx, task, log)
		})
	})
}

// gets builds the branch main, and asserts that its job received the secrets' values.
func (w secretWorld) gets() model.Build {
	w.t.Helper()
	b := w.reaches(w.push(trunk, pushes.Files{buildFile: publishing}), model.Succeeded)
	s := w.startsOf(b)[0]
	require.Equal(w.t, []string{"vault", token, largeKey}, []string{s.agent, s.env["TOKEN"], s.env["KEY"]})
	return b
}

// failsWith requires that a build fails before any step has run.
func (w secretWorld) failsWith(commit, reason string) {
	w.t.Helper()
	b := w.reaches(commit, model.Failed)
	require.Empty(w.t, w.startsOf(b))
	require.Contains(w.t, w.answer("/v1/runs/"+b.Run), reason)
}

func (w secretWorld) answer(path string) string {
	answer, err := w.via.Client().Get("http://localhost" + path)
	require.NoError(w.t, err)
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	require.NoError(w.t, err)
	require.Equal(w.t, http.StatusOK, answer.StatusCode, "%s: %s", path, text)
	return string(text)
}

// requireNowhere asserts that the test's secret value (canary) appears in no database table, and in no file below the folders.
func (w secretWorld) requireNowhere(folders ...string) {
	require.Zero(w.t, w.count(`
SELECT count(*) FROM pg_tables WHERE schemaname IN ('forge', 'coordination')
   AND query_to_xml(format('SELECT t::text FROM %I.%I t', schemaname, tablename), true, false, '')::text ~ $1`, canary+"|"+hex.EncodeToString([]byte(canary))))
	unpack, err := zstd.NewReader(nil, zstd.WithDecoderConcurrency(1))
	require.NoError(w.t, err)
	defer unpack.Close()
	for _, folder := range folders {
		files := 0
		require.NoError(w.t, filepath.WalkDir(folder, func(path string, e fs.DirEntry, _ error) error {
			if e == nil || !e.Type().IsRegular() {
				return nil
			}
			text, _ := os.ReadFile(path) // The error is ignored, because the file may have been removed meanwhile.
			plain, _ := unpack.DecodeAll(text, nil)
			files++
			require.False(w.t, strings.Contains(string(text)+string(plain), canary), "%s has a value", path)
			return nil
		}))
		require.NotZero(w.t, files, folder)
	}
}

func TestStoredSecretsReachOnlyTheirJobs(t *testing.T) {
	inSecretWorld(t, func(t *testing.T, w secretWorld) {
		w.writeKeys(secret.NewKey())
		w.printingAgent("plain")
		require.Contains(t, w.mustSet().Warnings[0], "no trusted agent exists")
		require.Equal(t, []string{"KEY", "TOKEN"}, w.mustSet().Unchanged)
		waiting := w.reaches(w.push(trunk, pushes.Files{buildFile: publishing}), model.Running)
		<-time.After(3 * time.Second)
		require.Contains(t, w.why("main").Message, "no trusted agent exists")
		require.Empty(t, w.startsOf(waiting), "an agent that is not trusted has run it")

		// Simulate an old agent that does not support stored secrets. An agent advertises that support with a
		// label, so fill its label list until there is no room for it.
		w.trust("released", true)
		released := w.agent("released", func(cfg *runner.AgentConfig) {
			for i := range runs.MaxLabels - 2 {
				cfg.Labels = append(cfg.Labels, fmt.Sprint("label", i))
			}
		})
		w.Await("the released agent is named", func() bool { return strings.Contains(w.why("main").Message, "released must be upgraded") })
		<-time.After(3 * time.Second)
		require.Empty(t, w.startsOf(waiting), "an agent that cannot fetch secrets has run it")
		released.Stop()

		// Change the repository's rights, but mark the build as already checked against the new rights. This
		// simulates a job that starts before the coordinator notices the change and cancels the build.
		_, err := w.sql.Exec(t.Context(), `SET LOCAL session_replication_role = replica;
UPDATE forge.repositories SET rights = rights || '{"secrets": [{"refs": "default-branch", "names": ["KEY"]}]}';
UPDATE forge.builds SET checked_rights = (SELECT md5(rights::text || default_branch) FROM forge.repositories)`)
		require.NoError(t, err)
		w.trust("vault", true)
		vault := w.printingAgent("vault")
		w.failsWith(waiting.Commit, "main has no right to the secret TOKEN now")
		w.grant(model.RightsRequest{Secrets: &[]model.SecretRight{{Refs: model.DefaultBranch}}, ForkPool: new("forks")})
		main := w.gets()
		require.Equal(t, "<***> <***>\n", w.answer("/v1/runs/"+main.Run+"/jobs/publish/logs"))

		w.via.Call(http.MethodPost, "/v1/agents/sandbox/pool", runs.PoolRequest{Pool: "forks"}, nil)
		w.printingAgent("sandbox")
		fork := w.reaches(w.openPull("fork", true, nil), model.Waiting)
		w.act(fork, "approve")
		for commit, agent := range map[string]string{fork.Commit: "sandbox", w.openPull("feature", false, pushes.Files{"new": ""}): "plain"} {
			s := w.startsOf(w.reaches(commit, model.Succeeded))[0]
			require.Equal(t, agent, s.agent)
			require.NotContains(t, s.env, "TOKEN")
		}

		other := w.add("acme/other").Commit(trunk, "", pushes.Files{buildFile: publishing, "theirs": ""})
		w.failsWith(other, "forgeyard secret set KEY --repo acme/other")
		_, err = w.set("acme/other", map[string]string{"TOKEN": "their own", "KEY": "their own"})
		require.NoError(t, err)
		require.Equal(t, 1, w.count(`
WITH copied AS (UPDATE forge.secret_versions v SET ciphertext = o.ciphertext FROM forge.secret_versions o
                 WHERE (v.scope, v.name, o.scope, o.name) = ('acme/other', 'TOKEN', $1, 'TOKEN') RETURNING 1) SELECT count(*) FROM copied`, shop))
		w.act(w.builds(other)[0], "rerun")
		w.failsWith(other, "FY-SECRET-003")

		// Submit a run through the API that looks as much like a build as possible. Trust the last untrusted
		// agent first, so that only trusted agents can take the run.
		w.trust("plain", true)
		var byHand runs.RunDocument
		spec := runs.RunSpec{Name: "acme/shop#1", Jobs: []runs.JobSpec{
			{Name: "named", Steps: []runs.Step{{Argv: []string{"x"}}}, Secrets: []string{"TOKEN"}, Labels: []string{runs.FeatureStoredSecrets}},
			{Name: "bare", Steps: []runs.Step{{Argv: []string{"x"}}}},
		}}
		_, err = w.via.Ask(t.Context(), http.MethodPost, "/v1/runs", http.Header{"Idempotency-Key": {"build:" + main.ID}}, spec, &byHand)
		require.NoError(t, err)
		<-time.After(5 * time.Second)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.jobs WHERE run_id = $1 AND attempt > 0`, byHand.ID))
		require.Contains(t, w.answer("/v1/runs/"+byHand.ID+"/why"), "is trusted, and takes only builds that have a right to secrets")
		w.reaches(w.push(trunk, pushes.Files{buildFile: "jobs: {test: {argv: [test]}}"}), model.Succeeded)

		var list stored.List
		require.NoError(t, json.Unmarshal([]byte(w.answer("/v1/secrets?repository="+shop)), &list))
		require.Equal(t, []string{"job publish"}, list.Secrets[0].UsedBy)
		require.Contains(t, w.answer("/console/secrets"), "named by job publish")
		require.Contains(t, w.answer("/v1/cluster/audit"), "KEY, TOKEN")
		for _, path := range []string{"/v1/secrets", "/v1/secret-keys", "/v1/cluster/audit", "/v1/builds/" + main.ID, "/v1/runs/" + main.Run, "/v1/agents/vault", "/v1/cluster/doctor", "/console/secrets"} {
			require.NotContains(t, w.answer(path), canary, path)
		}
		w.requireNowhere(filepath.Join(w.dir, "cas"), vault.Dir, filepath.Dir(vault.Dir))
	})
}

func TestMissingSecretKeysAreReportedAndKeysCanBeRotated(t *testing.T) {
	sample.Long(t)
	inSecretWorld(t, func(t *testing.T, w secretWorld) {
		_, err := w.set(shop, map[string]string{"TOKEN": token})
		require.ErrorContains(t, err, "has no key")
		old, next := secret.NewKey(), secret.NewKey()
		ids, err := secret.KeyIDs([]byte(old + "\n" + next))
		require.NoError(t, err)
		w.writeKeys(old)
		w.mustSet()
		w.trust("vault", true)
		w.printingAgent("vault")

		// Simulate restoring only the database into a new installation, whose daemon has a different encryption key.
		w.writeKeys(next)
		require.Regexp(t, "FY-SECRET-020.*"+ids[0], strings.ReplaceAll(w.answer("/v1/cluster/doctor"), "\n", ""))
		plan, err := w.api.PlanDatabaseRecovery(t.Context(), 0)
		require.NoError(t, err)
		require.Equal(t, ids[:1], plan.MissingSecretKeys)
		_, err = w.set("acme/other", map[string]string{"TOKEN": token})
		require.ErrorContains(t, err, ids[0], "two keys would mix")
		w.failsWith(w.push(trunk, pushes.Files{buildFile: publishing}), ids[0])

		w.writeKeys(old, next)
		require.NotContains(t, w.answer("/v1/cluster/doctor"), "FY-SECRET")
		w.gets()
		many := map[string]string{}
		for i := range 100 {
			many[fmt.Sprint("S", i)] = token
		}
		_, err = w.set("acme/other", many)
		require.NoError(t, err)
		_, err = w.api.EncryptSecrets(t.Context(), ids[1])
		require.ErrorContains(t, err, "is not this daemon's first key")

		// Make re-encryption fail at the second batch of secrets, as if the daemon had died after the first.
		w.writeKeys(next, old)
		_, err = w.sql.Exec(t.Context(), `ALTER TABLE forge.secret_versions ADD CONSTRAINT dies CHECK (name <> 'TOKEN') NOT VALID`)
		require.NoError(t, err)
		_, err = w.api.EncryptSecrets(t.Context(), ids[1])
		require.Error(t, err)
		require.Equal(t, 2, w.count(`SELECT count(DISTINCT key_id) FROM forge.secret_versions`))
		w.gets()
		_, err = w.sql.Exec(t.Context(), `ALTER TABLE forge.secret_versions DROP CONSTRAINT dies`)
		require.NoError(t, err)
		keys, err := w.api.EncryptSecrets(t.Context(), ids[1])
		require.NoError(t, err)
		require.Equal(t, []stored.Key{{ID: ids[1], Held: true, Encrypts: true, Versions: 102}, {ID: ids[0], Held: true}}, keys.Keys)
		w.writeKeys(next)
		w.gets()

		// Insert a secret with an internal scope. The API never lists it, but doctor must still check its encryption key.
		_, err = w.sql.Exec(t.Context(), `INSERT INTO forge.secrets VALUES ('inner', 'x', 'HIDDEN', 1, false, ''); INSERT INTO forge.secret_versions VALUES ('inner', 'x', 'HIDDEN', 1, 'another', '')`)
		require.NoError(t, err)
		require.NotContains(t, w.answer("/v1/secrets"), "HIDDEN")
		require.Contains(t, w.answer("/v1/cluster/doctor"), "the key another")
	})
}
