// This file tests that forgeyard env var changes only what it names, and never leaves a value in place that has broken
// the service.

package services

import (
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	stored "github.com/forgeyard/forgeyard/roles/secret/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/internal/rollouts"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// choosy is a service that exits at its start if the variable MODE begins with "wrong".
const choosy = "run: [serve, reject=MODE, print=PASSWORD]" + probed

func envVar(verb string, args ...string) []string {
	return append([]string{"env", "var", verb, production}, args...)
}

// piping returns a pipeline that runs commands as an administrator, with text on their standard input.
func (w *world) piping(text string) *pipeline { return &pipeline{w: w, admin: true, piped: text} }

// haveVariable waits until each host runs exactly one process, and the named variable has the given value in it.
func (w *world) haveVariable(name, value string) {
	w.t.Helper()
	for _, h := range w.Hosts {
		w.Await(h.Name+" has "+name+"="+value, func() bool { return slices.Equal(h.Variables(production, name), []string{value}) })
	}
}

func TestVariablesSurviveCIDeploymentsAndADatabaseRestore(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const awkward = " a \"b\" 'c' $HOME ${X} `id` \\n=ä,\r\nsecond line\n"
		w.set(func(s *model.Settings) { s.Env = map[string]string{"MODE": "file"} })
		file := filepath.Join(t.TempDir(), "production.yaml")
		settings := "{name: " + production + ", hosts: [" + rollouts.Label + "], listen: ':8080', rollout: {watch: 5s}, env: {MODE: file}}"
		require.NoError(t, os.WriteFile(file, []byte(settings), 0o600))
		ci := w.withToken("ci", "--ship", production)
		ci.exits(0, "its next deployment applies it", envVar("set", "TEXT="+awkward, "EMPTY=")...)
		require.Zero(t, w.rolloutCount())
		w.deploy()
		ci.exits(0, "MODE", envVar("set", "MODE=command")...)
		w.haveVariable("MODE", "command")
		require.False(t, w.environment().Changed)
		ci.exits(0, "nothing was restarted", envVar("set", "MODE=command")...)

		ci.exits(0, passed, w.shipping(good, "--settings", file)...)
		w.haveVariable("MODE", "command")
		w.recoverDatabase(w.backUp())
		w.awaitPresent(3)
		w.deploy()
		w.haveVariable("TEXT", awkward)
		require.Regexp(t, `MODE +env var, over settings +live +command`, ci.exits(0, `second line\n"`, envVar("list")...))

		ci.exits(0, "still defines MODE", envVar("unset", "MODE")...)
		w.haveVariable("MODE", "file")
		ci.exits(1, "comes from the environment's file", envVar("unset", "MODE")...)
	})
}

func TestVariableChangeThatBreaksTheServiceIsNotStored(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.piping("working\n").exits(0, "stored", envVar("set", "MODE=right", "--secret", "PASSWORD")...)
		w.serve(w.try(choosy, model.Live).Version, w.Hosts...)
		stop := w.visit()
		out := w.piping("unproven").exits(1, "keep their previous values", envVar("set", "MODE=wrong", "--secret", "PASSWORD")...)
		require.Contains(t, out, "PASSWORD=***")
		require.NotContains(t, out, "unproven")

		t.Log("the command is killed as soon as its request has arrived")
		ctx, kill := context.WithCancel(t.Context())
		defer kill()
		killed := w.piping("unproven too")
		killed.answered = func(*http.Request) error { kill(); return io.ErrUnexpectedEOF }
		killed.try(ctx, envVar("set", "MODE=wrong again", "--secret", "OTHER")...)
		require.Equal(t, []string{"MODE", "OTHER"}, w.ends(*w.environment().Latest, model.Reverted).Variables)
		w.try(choosy, model.Live)
		w.haveVariable("MODE", "right")
		w.haveVariable("PASSWORD", "working")
		stop()
		admin := w.piping("newer value")
		require.NotContains(t, admin.exits(0, "PASSWORD", "secret", "list"), "OTHER")
		admin.exits(0, "stored PASSWORD", "secret", "set", "PASSWORD", "--env", production)
		admin.exits(0, "the value of version 1", "secret", "revert", "PASSWORD", "--env", production)
	})
}

func TestAutomaticAndManualRollbacksRestoreVariables(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("working")
		admin.exits(0, "stored", envVar("set", "MODE=right", "--secret", "PASSWORD")...)
		job := w.shipping("run: [serve, die-after=4s, only-with=FATAL]" + probed)
		admin.exits(0, passed, job...)
		first := w.environment().Live.Version
		w.piping("unproven").exits(0, "live", envVar("set", "FATAL=1", "MODE=late", "--secret", "PASSWORD")...)
		admin.exits(0, "waiting: ", envVar("set", "NEXT=1", "--wait-for-watch")...)
		require.Equal(t, 1, w.count(`SELECT count(*) FROM forge.rollouts WHERE requested_by = 'watch'`))
		admin.exits(0, passed, job...)
		w.deploy()
		w.haveVariable("MODE", "right")
		w.haveVariable("FATAL", "")
		w.haveVariable("PASSWORD", "working")

		t.Log("a rollback takes back the last change")
		admin.exits(0, "live", envVar("set", "MODE=regretted", "--end-watch")...)
		admin.exits(0, "live", "env", "rollback", production, "--wait")
		require.Regexp(t, `MODE +env var +live +right`, admin.exits(0, "NEXT", envVar("list")...))

		t.Log("a rollback to another version keeps the change for the next deployment")
		admin.exits(0, "live", envVar("set", "MODE=kept")...)
		admin.exits(0, "live", "env", "rollback", production, "--to", first, "--wait")
		w.haveVariable("MODE", "right")
		require.Regexp(t, `MODE +env var +pending +kept`, admin.exits(0, "NEXT", envVar("list")...))
		w.deploy()
		w.haveVariable("MODE", "kept")
	})
}

func TestSettingAVariableDeploysNoOtherPendingChange(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		w.store("working")
		w.try(withSecret+"\nbefore: [true]", model.Live)
		w.store("waits for a restart")
		w.set(func(s *model.Settings) { s.Env, s.Hosts = map[string]string{"LATER": "1"}, []string{"elsewhere"} })
		w.piping("").exits(0, "live", envVar("set", "MODE=new")...)
		w.haveVariable("MODE", "new")
		w.haveVariable("LATER", "")
		w.haveVariable("PASSWORD", "working")
		e := w.environment()
		require.True(t, e.Changed)
		require.False(t, slices.ContainsFunc(e.Live.Phases, func(p model.PhaseStart) bool { return p.Phase == model.Before }))
	})
}

func TestVariableChangesSurviveRacesAndAbsentHosts(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.try(choosy, model.Live)
		var commands sync.WaitGroup
		codes := make([]int, 3)
		for i, pair := range []string{"A=1", "MODE=wrong", "B=2"} {
			commands.Go(func() { codes[i], _ = w.piping("").try(t.Context(), envVar("set", pair)...) })
		}
		commands.Wait()
		require.Equal(t, []int{0, 1, 0}, codes)

		t.Log("a deployment goes first, and the change that it overtakes fails")
		version := w.release(choosy)
		var change model.VariableChange
		w.via.Call(http.MethodPost, envPath+"/variables", model.VariableRequest{Set: map[string]string{"A": "lost"}, EndWatch: true}, &change)
		w.Await("the change runs", func() bool { return w.count(`SELECT count(*) FROM forge.rollouts WHERE state = 'running'`) == 1 })
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: version}), model.Live)
		require.Contains(t, w.ends(*change.Rollout, model.Reverted).Reason, "a deployment was requested")
		w.haveVariable("A", "1")
		w.haveVariable("B", "2")

		admin := w.piping("")
		w.Net.Isolate(w.Hosts[2].Address())
		w.awaitPresent(2)
		admin.exits(1, "--absent 1", envVar("set", "C=third")...)
		require.NotContains(t, admin.exits(0, "env var", envVar("list")...), "third")
		admin.exits(0, "live", envVar("set", "C=third", "--absent", "1")...)
		admin.exits(1, "FY-SVC-015", envVar("set", "C=third")...)
		w.Net.HealAll()
		w.haveVariable("C", "third")
	})
}

func TestOnlyNamedSecretsReachTheService(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("API_KEY=the-api-key\nAWS_SECRET_ACCESS_KEY=the-bucket-key\nRESTIC_PASSWORD=the-backup-key\nSITE=the-site-password\n")
		w.via.Call(http.MethodPost, "/v1/secrets",
			stored.SetRequest{Scope: stored.Scope{Environment: production}, Values: map[string]string{"SITE": "the-site-password"}}, nil)
		for _, h := range w.Hosts[1:] {
			w.label(h.Name, model.LabelRequest{Remove: []string{rollouts.Label}})
		}
		w.set(func(s *model.Settings) {
			s.Backup = &model.Backup{Repository: "rest:" + t.TempDir(), Secrets: []string{"RESTIC_PASSWORD", "AWS_SECRET_ACCESS_KEY"}}
			s.Access = &model.Access{PasswordSecret: "SITE"}
		})
		w.try(good+"\nvolumes: {uploads: uploads}", model.Live)
		out := admin.exits(0, "no process will get API_KEY, unless", "secret", "import", "-", "--env", production)
		advice := strings.Fields(regexp.MustCompile(`env var set .*`).FindString(out))
		w.withToken("ci", "--ship", production).exits(7, "secret.manage:env/"+production, advice...)
		admin.exits(0, "live", advice...)
		for name, value := range map[string]string{"API_KEY": "the-api-key", "AWS_SECRET_ACCESS_KEY": "", "RESTIC_PASSWORD": "", "SITE": ""} {
			w.Await(name+" is right", func() bool { return slices.Equal(w.Hosts[0].Variables(production, name), []string{value}) })
		}
		require.NotContains(t, admin.exits(0, "API_KEY", envVar("list", "-o", "json")...), "the-api-key")
		require.NotContains(t, admin.exits(0, "already", "secret", "import", "-", "--env", production), "no process")

		before := w.rolloutCount()
		for args, refusal := range map[string]string{
			"--stored-secret AWS_SECRET_ACCESS_KEY": "belongs to the backup",
			"--secret SITE":                         "the password of the site",
			"API_KEY=hunter2":                       "is a secret",
			"--secret KEY=hunter2":                  "never an argument",
			"--secret KEY hunter2":                  "is not NAME=VALUE",
			"--secret A --secret B":                 "only one secret",
			"A=1 --secret A":                        "named twice",
			"PORT=1":                                "set by the host",
			"--secret FORGEYARD_X":                  "set by the host",
			"A-B=1":                                 "not valid",
			"A=\xff":                                "not text",
		} {
			code, out := admin.try(t.Context(), envVar("set", strings.Fields(args)...)...)
			require.NotZero(t, code, args)
			require.Contains(t, out, refusal)
			require.NotContains(t, out, "hunter2")
		}
		w.piping("\n").exits(1, "is empty", envVar("set", "--secret", "API_KEY")...)
		w.piping(strings.Repeat("x", stored.MaxValue+1)).exits(1, "more than", envVar("set", "--secret", "API_KEY")...)
		require.Equal(t, before, w.rolloutCount())
	})
}

func TestVariablesCanBeSetBeforeTheirEnvironmentExists(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		admin := w.piping("")
		admin.exits(1, "no environment shop/prodution", "env", "var", "set", "shop/prodution", "A=1")
		admin.exits(0, "stored", envVar("set", "OLD=1")...)
		admin.exits(0, "deleted", "env", "delete", production, "--yes")
		admin.exits(0, "check its spelling", envVar("set", "NEW=1")...)
		admin.exits(0, "check its spelling", "env", "var", "set", "blog/production", "A=1")
		w.set(func(*model.Settings) {})
		w.deploy()
		w.haveVariable("NEW", "1")
		w.haveVariable("OLD", "")
	})
}

func TestDeployPermissionDoesNotAllowChangingVariables(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const deploys = "env.read,env.deploy:shop"
		operator := w.withToken("operator", "--permission", deploys+",release.create:blog,env.manage:shop/staging,env.exec:shop/staging")
		operator.exits(7, "release.create:shop", envVar("set", "MODE=refused")...)
		operator.exits(0, "no variables", envVar("list")...)
		for name, second := range map[string]string{"ci": "release.create:shop", "manager": "env.manage:" + production, "developer": "env.exec:shop"} {
			w.withToken(name, "--permission", deploys+","+second).exits(0, "stored", envVar("set", "MODE="+name)...)
		}
		operator.exits(7, "release.create:shop", envVar("unset", "MODE")...)
	})
}

func TestSecretImportNeverAdvisesPassingBackupCredentialsToTheService(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.writeSecretKey()
		admin := w.piping("API_KEY=the-api-key\nAWS_SECRET_ACCESS_KEY=the-bucket-key\nB2_ACCOUNT_KEY=the-other-key\nRESTIC_PASSWORD=the-backup-key\n")
		out := admin.exits(0, "--stored-secret API_KEY", "secret", "import", "-", "--env", production)
		require.NotRegexp(t, `--stored-secret .*(AWS|B2|RESTIC)_`, out)
		require.Contains(t, out, "backup.secrets")
	})
}
