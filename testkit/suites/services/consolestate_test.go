// This file tests that the console, the command line and the API give the same account of a bad day.

package services

import (
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// shows waits until the words of a page match a pattern, and returns them.
func (b browser) shows(path, pattern string) (text string) {
	b.w.t.Helper()
	within(time.Minute, func() bool {
		text = textOf(b.browse(path, nil))
		return regexp.MustCompile(pattern).MatchString(text)
	})
	require.Regexp(b.w.t, pattern, text)
	return text
}

func TestConsoleSaysWhyJobsWaitAndWhatDoesNotWork(t *testing.T) {
	sample.Long(t)
	inOffice(t, func(t *testing.T, o *office) {
		b := o.operator

		t.Log("a developer finds a build of the project by its name")
		o.admin.exits(0, "", "build", "start", shopRepository, "main")
		developer := browser{o.world, o.via, o.withToken("colleague", "--developer", "shop").token}
		for _, name := range []string{"shop#1", "acme/shop#1", "#1"} {
			developer.shows("/console/builds?text="+url.QueryEscape(name), shopRepository+"#1")
		}
		developer.shows("/console/builds?text="+url.QueryEscape("hop#1"), "No build matches")

		t.Log("a visitor is told what they lack")
		reader := browser{o.world, o.via, o.withToken("reader", "--permission", "cluster.read").token}
		require.NotContains(t, reader.shows("/console/", `signed in as \S*reader, who lacks env.read`), "env set")
		reader.token = o.withToken("watcher", "--permission", "cluster.read,env.read").token
		reader.shows(consolePage, "who lacks env.deploy:"+production)
		require.NotContains(t, textOf(b.browse(consolePage, nil)), "who lacks")
		b.shows("/console/no/such/page", "No such page")

		t.Log("the queues give each cause")
		group := &runs.Concurrency{Group: "deployments"}
		training := waitingJob("gpu")
		training[0].Outputs = []runs.Output{{Name: "model", Path: "*.bin"}} // A pattern adds an internal label.
		lacksLabel := o.submit(runs.RunSpec{Name: "train", Jobs: training, Concurrency: group})
		o.submit(runs.RunSpec{Name: "next", Jobs: waitingJob(), Concurrency: group})
		o.admin.exits(0, "", "agents", "drain", "agent")
		drained := o.submit(runs.RunSpec{Name: "tests", Jobs: waitingJob()})
		for _, cause := range []string{"no agent carries gpu;", "1 draining", "concurrency group.*deployments"} {
			for _, text := range []string{b.shows("/console/queues", cause), o.admin.exits(0, "", "queues")} {
				require.Regexp(t, cause, text)
				require.NotContains(t, text, runs.FeatureOutputs)
			}
		}
		require.Contains(t, b.browse("/console/queues", nil), "/console/runs/"+lacksLabel+"?job=test")
		o.admin.exits(0, "", "run", "cancel", lacksLabel) // It would keep the fleet degraded.

		t.Log("a job waits for the end of a maintenance")
		o.admin.exits(0, "", "cluster", "maintenance", "no-scheduling", "--reason", "new disks", "--for", "1h", "--yes")
		o.admin.exits(0, "", "agents", "undrain", "agent")
		const held = `in maintenance: NoScheduling, until [-\d]+ [:\d]+ UTC: new disks`
		b.shows("/console/runs/"+drained, "Waits the cluster is "+held)
		require.Regexp(t, held, o.admin.exits(0, "cluster maintenance normal", "run", "why", drained))

		t.Log("a follower knows every role")
		for _, n := range o.Nodes {
			browser{w: o.world, node: n}.shows("/console/actors", `SchedulerLeader ?on \S+, epoch \d+`)
		}

		t.Log("nothing says that the fleet works while no role does")
		o.admin.exits(0, "", "cluster", "maintenance", "full", "--reason", "new disks", "--yes")
		for _, page := range []string{"/console/", "/console/fleet"} {
			require.NotContains(t, b.shows(page, "in maintenance, every role stops"), "fleet works")
		}
		require.Contains(t, o.via.Status().Summary, "every role stops")
		o.admin.exits(0, "every role stops", "cluster", "status")
		o.admin.exits(0, "", "cluster", "maintenance", "normal", "--yes")
		b.shows("/console/", "the fleet works")

		t.Log("a daemon that is cut off says so")
		lone := o.Nodes[2]
		o.Net.Isolate(lone.Address())
		browser{w: o.world, node: lone}.shows("/console/", lone.Name+" cannot reach the other daemons")
		o.Net.HealAll()
		b.shows("/console/", "the fleet works")

		t.Log("without PostgreSQL, what it holds is unknown")
		b = o.browser()
		form := b.open("begin-maintenance", "environment", production)
		admit := o.refuseDatabase()
		b.shows("/console/", "daemon can write to PostgreSQL")
		for _, page := range []string{"builds?text=a", "runs?name=a", "releases", "secrets", "environments", "queues"} {
			require.NotRegexp(t, "No \\w+ (matches|yet)", b.shows("/console/"+page, "This is unknown"))
		}
		unknown := form.confirm("reason", "as typed")
		require.Contains(t, textOf(unknown.page), "Outcome unknown")
		admit()
		b.shows(consolePage, "Runs")
		unknown.confirm()
		require.Equal(t, "as typed", o.environment().Maintenance.Reason)
	})
}

func TestConsoleWarnsAsTheCommandsDo(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		b, admin := w.browser(), &pipeline{w: w, admin: true}
		w.writeSecretKey()
		w.follow(unwatched)
		w.followed(w.push(good), model.Live)
		failed := w.push("run: [serve, exit-at-start]" + probed)
		w.followed(failed, model.Reverted)
		w.followed(w.push(good+"\ntasks: {invoices: [true, take=1h]}"), model.Live)

		t.Log("each way to a version that has failed warns of it")
		const warning = "In the environment " + production + ": reverted"
		require.Contains(t, w.press("deploy", "version", failed).page, warning)
		require.Contains(t, w.press("promote", "project", "shop", "channel", "stable", "version", failed).page, warning)
		require.Contains(t, w.press("rollback-channel", "project", "shop", "channel", "stable").page, "back to 1.0.1?")
		require.Contains(t, w.press("deploy", "version", w.release(good)).page, "bypasses its gate")

		t.Log("a cancelled task has not failed")
		w.press("run-task", "task", "invoices").confirm()
		b.shows(consolePage+"?tab=tasks", "running ?invoices")
		w.press("cancel-task", "task", "invoices").confirm()
		b.shows(consolePage+"?tab=tasks", "cancelled ?invoices")
		require.Empty(t, w.environment().Health.Problems)
		require.Zero(t, w.count(`SELECT count(*) FROM forge.conditions WHERE trouble = 'task.failed'`))
		require.Regexp(t, "invoices +cancelled", admin.exits(0, "", "env", "tasks", production))

		t.Log("a rollback names the secret that it takes away, and an outdated plan is shown anew")
		outdated := w.press("restart")
		w.piping("the-api-key").exits(0, "live", envVar("set", "--secret", "API_KEY")...)
		require.Contains(t, w.press("rollback").page, "secret: API_KEY is removed")
		before := w.rolloutCount()
		require.Regexp(t, `(?s)FY-API-030.*name="confirmed"`, outdated.confirm().page)
		require.Equal(t, before, w.rolloutCount())

		t.Log("a fifth of the requests fail")
		<-time.After(2 * time.Minute)
		w.exec(`DELETE FROM forge.request_counts; INSERT INTO forge.request_counts
			SELECT 'shop/production', extract(minute FROM m), m, 500, 100, 1, '{500,0,0,0,0,0,0,0,0,0}'
			  FROM date_trunc('minute', coordination.clock()) m`)
		b.shows("/console/", "Needs attention ?live, 20% errors")
		b.shows(consolePage, "live, 20% errors")
		admin.exits(0, "live, 20% errors", "env", "list")
		b.shows(consolePage+"/log?minute=2000-01-01T00:01:00Z", "between 2000-01-01 00:01:00 and 00:02:00 UTC")

		t.Log("a rollout waits for an absent host, which a tick leaves out")
		absent := w.Hosts[0]
		w.Net.Isolate(absent.Address())
		w.awaitPresent(2)
		version := w.push(good)
		b.shows("/console/", "waiting.*absent hosts: "+absent.Name)
		require.Equal(t, model.StateWaiting, w.environment().State)
		admin.exits(0, "waiting", "env", "list")
		for _, action := range []string{"deploy", "restart"} {
			form := w.press(action, "version", version, "leave-out", "on")
			require.Contains(t, form.page, `name="leave-out" required>`, "a link cannot tick it")
			b.shows(form.confirm("leave-out", "on").address, action+" "+version+" ?live")
			w.serve(version, w.Hosts[1:]...)
		}
	})
}

func TestConsoleStoresASecretOnlyWhereItBelongs(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const value = "never-on-a-page"
		w.startDatabase(dumping)
		w.withBackup()
		w.runTask(model.BackupTask, model.CommandSucceeded)
		open := func(scope, name string) consoleForm { return w.press("set-secret", "scope", scope, "name", name) }
		refuses := func(code string, form consoleForm, fields ...string) consoleForm {
			t.Helper()
			before := w.count(`SELECT sum(version) FROM forge.secrets`)
			form = form.confirm(append(fields, "value", value)...)
			require.Contains(t, form.page, code)
			require.NotContains(t, form.page, value)
			require.Equal(t, before, w.count(`SELECT sum(version) FROM forge.secrets`))
			return form
		}
		require.Contains(t, open("shop/prodution", "KEY").page, "no environment shop/prodution")
		refuses("has no environment shop/prodution", open(production, "KEY"), "scope", "shop/prodution")

		older, newer := open(production, "KEY"), open(production, "KEY")
		newer.confirm("value", "the-newer-value")
		require.Contains(t, refuses("FY-SECRET-008", older).confirm("value", value).page, "stored as version 2")

		password := refuses("FY-SECRET-007", open(production, "RESTIC_PASSWORD"))
		w.runTask(model.BackupTask, model.CommandSucceeded)
		require.Contains(t, password.confirm("value", value, "backup-keys", "on").page, "stored as version 2")

		w.pressLabelled(variablesPage, "Delete").confirm()
		require.NotContains(t, w.browse(variablesPage, nil), "<code>KEY</code>")
	})
}
