// These tests cover the effects of live modules on runs, promotions and webhooks.

package deploy_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/guest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/runner"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// withVector returns a bundle that contains the code as the module "hook.a", with one test vector whose expected output is {}.
func withVector(t *testing.T, code []byte) []byte {
	a, err := deploy.ReadArtifact(deploytest.Pack(map[string][]byte{"hook.a": code}))
	require.NoError(t, err)
	a.Manifest.Modules[0].Vectors = []bundle.Vector{{Name: "v", Input: "{}", Output: "{}"}}
	if string(code) == string(deploytest.Looping()) {
		a.Manifest.Modules[0].DeadlineMS = 20
	}
	data, err := bundle.Write(a.Manifest, a.Code)
	require.NoError(t, err)
	return data
}

func TestPolicyModulesCanDenyOrModifyRuns(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	artifact := answering(
		"admission.a", `{"queue":"first","jobs":{"j":{"priority":7,"labels":["gpu"],"timeout":"5m"}}}`, "admission.b", `{"queue":"second"}`)
	s.deploy(artifact)
	run := ask[runs.Run](s.api, http.MethodPost, "/v1/runs", []byte(aRun), runner.IdempotencyHeader, "k")
	require.Equal(t, "second", run.Queue, "modules are asked in name order")
	require.Equal(t, deploytest.Revision(artifact), run.AdmittedBy)
	job := run.Jobs[0]
	require.Equal(t, "7 [gpu] 5m0s", fmt.Sprint(job.Priority, " ", job.Labels, " ", time.Duration(job.Timeout)))

	_, metrics := s.do(http.MethodGet, "/metrics", nil)
	require.Contains(t, metrics, `module="admission.b"`)

	// A daemon of a Forgeyard version without policy modules would insert a run like this, unchecked. The database must refuse it.
	require.ErrorContains(t, s.exec(s.db.App, `INSERT INTO forge.runs (id, name, request_digest) VALUES (repeat('0', 26), 'r', sha256(''))`), "FY040")

	for cause, artifact := range map[string][]byte{
		"denied by admission.a: not today":                answering("admission.a", `{"deny":"not today"}`),
		"module admission.a failed: it trapped":           deploytest.Pack(map[string][]byte{"admission.a": deploytest.Trapping()}),
		"admission.a failed: it ran past its dead":        deploytest.Pack(map[string][]byte{"admission.a": deploytest.Looping()}),
		"failed: it ran past its deadline of 1s":          deploytest.Pack(map[string][]byte{"admission.a": deploytest.Recursing()}),
		`unknown field \"denied\"`:                        answering("admission.a", `{"denied":"typo"}`),
		"the module's output is not a single JSON object": answering("admission.a", `null`),
		"the module's changes make the run invalid":       answering("admission.a", `{"jobs":{"j":{"priority":1000}}}`),
		"the run has no such job":                         answering("admission.a", `{"jobs":{"x":{}}}`),
	} {
		s.deploy(artifact) // A broken admission module must not block the deployment that replaces it.
		status, text := s.do(http.MethodPost, "/v1/runs", []byte(aRun))
		require.Equal(t, http.StatusUnprocessableEntity, status, text)
		require.Contains(t, text, cause)
		require.Equal(t, run.ID, ask[runs.Run](s.api, http.MethodPost, "/v1/runs", []byte(aRun), runner.IdempotencyHeader, "k").ID, "what was accepted stays accepted")
	}
	s.deploy(answering("admission.a", `{"queue":"third"}`))
	require.Equal(t, run.ID, ask[runs.Run](s.api, http.MethodPost, "/v1/runs", []byte(aRun), runner.IdempotencyHeader, "k").ID)
	require.Len(t, ask[runs.RunListDocument](s.api, http.MethodGet, "/v1/runs", nil).Runs, 1)

	_, metrics = s.do(http.MethodGet, "/metrics", nil)
	require.Contains(t, metrics, `module="admission.a"`)
	require.NotContains(t, metrics, `module="admission.b"`, "a module that is no longer deployed has no series")
}

// If another revision of the policy modules goes live just after a run was checked, the run is checked again by that revision.
func TestRunIsCheckedAgainWhenANewPolicyRevisionGoesLive(t *testing.T) {
	s := newStandalone(t, "")
	s.deploy(answering("admission.a", `{"queue":"old"}`))
	var revisions []string
	newer := answering("admission.a", `{"queue":"new"}`)
	var spec runs.RunSpec
	require.NoError(t, json.Unmarshal([]byte(aRun), &spec))
	admit := func(ctx context.Context, spec runs.RunSpec, store func(runs.RunSpec, string) error) error {
		return s.daemon.Deployments().AdmitRun(ctx, spec, func(admitted runs.RunSpec, revision string) error {
			if revisions = append(revisions, revision); len(revisions) == 1 {
				s.deploy(newer)
			}
			return store(admitted, revision)
		})
	}
	id, _, err := runner.NewAPI(runner.APIConfig{Store: s.host.Store, Admit: admit}).Submit(t.Context(), spec, "")
	require.NoError(t, err)
	require.Len(t, revisions, 2)
	require.Equal(t, "new", ask[runs.Run](s.api, http.MethodGet, "/v1/runs/"+id, nil).Queue)
}

func TestPolicyModulesCanDenyPromotions(t *testing.T) {
	s := newStandalone(t, "")
	s.cli("release create app 1 --file %s", s.write("app", "binary")).succeeded()
	s.cli("release channel set app/stable --publish site").succeeded()
	s.deploy(answering("admission.a", `{"deny":"frozen"}`))
	require.Contains(t, s.cli("release promote app 1 --to stable").exited(cli.ExitFailed), "denied by admission.a: frozen")
	require.ErrorContains(t, s.exec(s.db.App, `INSERT INTO forge.promotions (id, project, channel, version, action, requested_by, request_digest, state)
		VALUES (repeat('0', 26), 'app', 'stable', '1', 'promote', 'test', sha256(''), 'Approved')`), "FY040")
	allowing := deploytest.Artifact("1")
	s.deploy(allowing)
	require.Contains(t, s.cli("release promote app 1 --to stable -o json").succeeded(), deploytest.Revision(allowing))
}

func sign(secret, body string) string {
	mac := hmac.New(sha256.New, []byte(secret))
	mac.Write([]byte(body))
	return "sha256=" + hex.EncodeToString(mac.Sum(nil))
}

func TestSignedHookStartsOneRun(t *testing.T) {
	keys := filepath.Join(t.TempDir(), "keys")
	runCLI(t, "http://127.0.0.1:1", "token keygen --out "+keys).succeeded()
	s := newStandalone(t, fmt.Sprintf("api: (tokens: (keys: [%q])),", keys))
	apply := func(artifact []byte) { s.cli("deploy apply %s", s.write("a.tar", string(artifact))).succeeded() }
	apply(answering("hook.push", `{"message":"ok","run":`+aRun+`}`, "hook.other", `{}`, "admission.a", `{"queue":"admitted"}`))
	const body, signature, delivery = `{"ref":"main"}`, "X-Hub-Signature-256", "X-GitHub-Delivery"
	post := func(hook string, header ...string) (int, string) {
		return s.do(http.MethodPost, "/v1/hooks/"+hook, []byte(body), header...)
	}
	for name, call := range map[string][]string{
		"no credential":           {"push"},
		"another secret":          {"push", signature, sign("guess", body)},
		"another body":            {"push", signature, sign(hookSecret, "{}")},
		"a hook without a secret": {"other", signature, sign(hookSecret, body)},
		"the empty secret":        {"other", signature, sign("", body)},
	} {
		status, _ := post(call[0], call[1:]...)
		require.Equal(t, http.StatusUnauthorized, status, name)
	}
	require.Empty(t, s.cli("run list -o name").succeeded())

	good := sign(hookSecret, body)
	status, first := post("push", signature, good, delivery, "1")
	require.Equal(t, http.StatusCreated, status, first)
	status, again := post("push", signature, good, delivery, "1")
	require.Equal(t, http.StatusOK, status)
	require.Equal(t, first, again)
	post("push", signature, good, delivery, "2")
	require.Len(t, strings.Fields(s.cli("run list -o name").succeeded()), 2)
	require.Regexp(t, `(?s)"queue": "admitted".*"submitted_by": "signature:hook.push"`, s.cli("run list -o json").succeeded())

	for want, artifact := range map[string][]byte{
		"502 .*hook.push failed: it trapped":       deploytest.Pack(map[string][]byte{"hook.push": deploytest.Trapping()}),
		"502 .*the run in the response is invalid": answering("hook.push", `{"run":{"name":"r"}}`),
		"422 .*denied by admission.a":              answering("hook.push", `{"run":`+aRun+`}`, "admission.a", `{"deny":"no"}`),
		"400 .*no ref":                             answering("hook.push", `{"status":400,"message":"no ref"}`),
		"404 .*no module":                          answering("hook.other", `{}`),
	} {
		apply(artifact)
		status, text := post("push", signature, good, delivery, "3")
		require.Regexp(t, want, fmt.Sprint(status, " ", text))
	}
	require.Len(t, strings.Fields(s.cli("run list -o name").succeeded()), 2)
}

func TestPolicyModuleReceivesEveryRunField(t *testing.T) {
	want := runs.RunSpec{Name: "r", Queue: "q", Source: "s", Concurrency: &runs.Concurrency{Group: "g", Cancel: true}, Jobs: []runs.JobSpec{{
		Name:  "j",
		Steps: []runs.Step{{Name: "s", Argv: []string{"a"}, Run: "b"}}, Env: map[string]string{"A": "b"}, Labels: []string{"l"}, Needs: []string{"n"},
		Outputs: []runs.Output{{Name: "o", Path: "p", When: "always",
			Image: true}}, Secrets: []string{"S"}, Priority: 1, Timeout: runs.Duration(time.Minute), AttemptLimit: 2, Retries: 1,
		After: []string{"a"}, When: runs.OnFailure, AllowFailure: true, Cache: []string{"c"}, Image: "i",
		Services: map[string]runs.Service{"db": {Image: "i", Port: 1, Env: map[string]string{"A": "b"}, Argv: []string{"a"}}},
	}}}
	// Require that the test's run sets every field, so that a new field cannot be forgotten in package
	// guest. A job's Argv and Run are exempt, because they are only shorthand for Steps.
	for _, value := range []reflect.Value{reflect.ValueOf(want), reflect.ValueOf(want.Jobs[0]), reflect.ValueOf(want.Jobs[0].Steps[0]), reflect.ValueOf(want.Jobs[0].Outputs[0])} {
		for field, v := range value.Fields() {
			name := value.Type().Name() + "." + field.Name
			require.True(t, !v.IsZero() || name == "JobSpec.Argv" || name == "JobSpec.Run", name)
		}
	}
	text, err := json.Marshal(want)
	require.NoError(t, err)
	var run guest.Run
	require.NoError(t, json.Unmarshal(text, &run))
	again, err := json.Marshal(run)
	require.NoError(t, err)
	require.JSONEq(t, string(text), string(again))
}
