// This file tests what holds for every action of the console. A test in its package fails if an action has no row here.

package services

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	apiclient "github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// actionCase is one action of the console.
type actionCase struct {
	action string
	needs  access.Permission
	// prepare brings the fleet into a state that allows the action, and returns the fields of its button.
	prepare func() []string
	typed   []string        // what is typed and ticked on the confirmation
	plan    func() []string // what the command line says beforehand, if it has a plan
	shows   string          // a pattern for the page of the result
	// spent is a pattern for the refusal that replaces the button once the action has had its effect. It is empty if
	// the action can be repeated.
	spent string
}

// acts counts the requests with which the operator has changed something.
func (o *office) acts() int {
	return o.count(`SELECT (SELECT count(*) FROM coordination.audit WHERE actor LIKE '%operator' AND outcome = 'accepted')
		+ (SELECT count(*) FROM forge.runs WHERE submitted_by LIKE '%operator')`)
}

// effects counts what the operator's requests have created.
func (o *office) effects() int {
	return o.count(`SELECT count(*) FROM (SELECT requested_by FROM forge.rollouts
		UNION ALL SELECT requested_by FROM forge.promotions UNION ALL SELECT requested_by FROM forge.builds
		UNION ALL SELECT requested_by FROM forge.commands UNION ALL SELECT submitted_by FROM forge.runs
		UNION ALL SELECT set_by FROM forge.secrets) made WHERE requested_by LIKE '%operator'`)
}

func (o *office) check(c actionCase) {
	t := o.t
	t.Log(c.action)
	fields := c.prepare()
	form := o.operator.open(c.action, fields...)
	require.Contains(t, form.page, `name="confirmed"`, c.action)
	if c.plan != nil {
		notes := c.plan()
		require.NotEmpty(t, notes, c.action)
		for _, note := range notes {
			require.Contains(t, textOf(form.page), note, c.action)
		}
	}

	if _, has := o.lacking[c.needs]; !has {
		o.lacking[c.needs] = o.visitor(fmt.Sprint("reader", len(o.lacking)), c.needs)
	}
	borrowed := form
	borrowed.browser = o.lacking[c.needs]
	for _, page := range []string{borrowed.open(c.action, fields...).page, borrowed.confirm(c.typed...).page} {
		require.Regexp(t, `reader\d.* lacks .*`+string(c.needs), textOf(page), c.action)
		require.NotContains(t, page, `name="confirmed"`, c.action)
	}

	// If cluster maintenance leaves the button, it stays on while the action is confirmed.
	endMaintenance := func() {}
	if c.action != "maintenance" {
		o.maintain(fsm.ReadOnly)
		endMaintenance = func() { o.maintain(fsm.Normal) }
		if paused := o.operator.open(c.action, fields...); !strings.Contains(paused.page, `name="confirmed"`) {
			paused.requireRefusal("in maintenance .ReadOnly., which forbids")
			require.Contains(t, form.confirm(c.typed...).page, access.ErrMaintenance.Code, c.action)
			endMaintenance()
			endMaintenance = func() {}
		}
	}

	before := o.acts()
	var taps [2]consoleForm
	var tapping sync.WaitGroup
	for i := range taps {
		tapping.Go(func() {
			var err error
			taps[i], err = form.send(t.Context(), c.typed...)
			assert.NoError(t, err)
		})
	}
	tapping.Wait()
	endMaintenance()
	results := []consoleForm{taps[0], taps[1], form.confirm(c.typed...)}
	require.Equal(t, before+1, o.acts(), "%s: %s", c.action, textOf(taps[0].page))
	require.Contains(t, o.operator.browse(form.address, nil), "You have confirmed this already", "after Back")

	effects := o.effects()
	form.node = o.Nodes[1]
	for _, result := range append(results, form.confirm(c.typed...)) {
		require.NotRegexp(t, `<h1 id="name">(Refused|Outcome unknown)`, result.page, c.action)
		require.Equal(t, taps[0].address, result.address, c.action)
	}
	require.Equal(t, effects, o.effects(), "%s has acted again on another daemon", c.action)
	shown := textOf(taps[0].page)
	within(30*time.Second, func() bool {
		if !regexp.MustCompile(c.shows).MatchString(shown) {
			shown = textOf(o.operator.browse(taps[0].address, nil))
		}
		return regexp.MustCompile(c.shows).MatchString(shown)
	})
	require.Regexp(t, c.shows, shown, c.action)
	if c.spent != "" {
		within(30*time.Second, func() bool {
			form = o.operator.open(c.action, fields...)
			return regexp.MustCompile(c.spent).MatchString(textOf(form.page))
		})
		form.requireRefusal(c.spent)
	}
}

var htmlTag = regexp.MustCompile(`<[^>]*>`)

// textOf returns the words of a page's main part on one line.
func textOf(page string) string {
	_, main, _ := strings.Cut(page, `<main id="main" tabindex="-1">`)
	return strings.Join(strings.Fields(html.UnescapeString(htmlTag.ReplaceAllString(main, ""))), " ")
}

func fixed(fields ...string) func() []string { return func() []string { return fields } }

// settled waits until the shop's rollouts are over, and returns fields that name it.
func (o *office) settled(fields ...string) func() []string {
	return func() []string {
		o.Await("the shop is at rest", func() bool {
			e := o.status()
			return e.Summarize() != model.StateChanging && e.Undoing == "" && e.Hosts[0].Current && !e.Hosts[0].Watching
		})
		<-time.After(4 * time.Second) // The watch ends by the database's clock too.
		return append([]string{"environment", storefront}, fields...)
	}
}

// hold blocks the coordinator before it stores a phase.
func (o *office) hold(phase model.Phase) *trap {
	held := &trap{phase: phase, resume: make(chan struct{})}
	o.trap.Store(held)
	o.resume = func() { close(held.resume) }
	return held
}

func (o *office) rolloutCases() []actionCase {
	const withTask = "\ntasks: {invoices: [true, take=1h]}"
	ctx, onShop := o.t.Context(), fixed("environment", storefront)
	o.admin.exits(0, passed, o.job("sound2", serviceFile(sound, "sound2")+withTask)...)
	withoutVolume := o.release("before: [true]\n" + good)
	return []actionCase{
		{
			action: "deploy", needs: access.EnvDeploy, prepare: o.settled("version", withoutVolume),
			typed: []string{"drop-volumes", "on"}, shows: "deploy " + withoutVolume + " ?live",
			plan: func() []string {
				out := o.admin.exits(0, "lacks the volume uploads", "env", "plan", storefront, withoutVolume)
				var facts []string
				lines := regexp.MustCompile(`(?m)^ *(?:rollout|change|note) +(.*)`)
				for _, fact := range lines.FindAllStringSubmatch(out, -1) {
					facts = append(facts, fact[1])
				}
				require.Greater(o.t, len(facts), 3, out)
				return facts
			},
		},
		{
			action: "rollback", needs: access.EnvDeploy, prepare: o.settled(), shows: "rollback to sound2 ?live",
			plan: func() []string {
				plan := answerOf(o.api.PlanRollback(ctx, storefront, ""))(o)
				return slices.Concat(plan.Changes, plan.Notes, plan.Undo.Effects())
			},
		},
		{action: "restart", needs: access.EnvDeploy, prepare: o.settled(), shows: "restart sound2 ?live"},
		{action: "find-changes", needs: access.EnvExec, prepare: o.settled(), shows: "cannot be listed"},
		{
			action: "run-task", needs: access.EnvDeploy,
			spent:   "has not finished yet",
			prepare: o.settled("task", "invoices"), shows: "Task invoices ?running",
		},
		{
			action: "cancel-task", needs: access.EnvDeploy,
			spent:   "not running any more",
			prepare: o.settled("task", "invoices"), shows: "Task invoices ?cancelled",
		},
		{
			action: "set-variable", needs: access.EnvDeploy, prepare: o.settled(),
			typed: []string{"name", "MODE", "value", "new"}, shows: "It has changed MODE",
		},
		{
			action: "unset-variable", needs: access.EnvDeploy,
			prepare: o.settled("variable", "MODE"), shows: "It has changed MODE",
		},
		{
			action: "set-secret", needs: access.SecretManage, prepare: fixed("scope", storefront, "name", "KEY"),
			typed: []string{"value", "a-long-enough-value"}, shows: "KEY is stored as version 1",
		},
		{
			action: "remove-secret", needs: access.SecretManage,
			spent:   "has no secret KEY",
			prepare: fixed("scope", storefront, "name", "KEY"), shows: "KEY is deleted",
		},
		{action: "begin-maintenance", needs: access.EnvDeploy, prepare: onShop, shows: "is in site maintenance"},
		{
			action: "end-maintenance", needs: access.EnvDeploy, prepare: onShop, shows: "^" + storefront + " ?live",
			spent: "is not in maintenance",
		},
		{
			action: "abort", needs: access.EnvDeploy, shows: "reverted",
			spent: "The rollout has ended",
			prepare: func() []string {
				version := o.release("volumes: {uploads: uploads}\nrun: [serve]\nhealth: {steady: 5m}")
				in := model.RolloutRequest{Version: version}
				r := answerOf(o.api.RequestRollout(ctx, "", storefront, model.Deploy, in))(o)
				within(time.Minute, func() bool {
					r = answerOf(o.api.Rollout(ctx, r.ID))(o)
					return r.Phase == model.Canary
				})
				require.Equal(o.t, model.Canary, r.Phase, "%s: %s", r.State, r.Reason)
				return []string{"environment", storefront, "rollout", r.ID}
			},
		},
		{
			action: "undo", needs: access.EnvDeploy, typed: []string{"typed", storefront},
			shows: "Prepare the old version",
			prepare: func() []string {
				defer o.hold(model.Fetch)
				return o.settled()()
			},
			plan: func() []string {
				plan := answerOf(o.api.PlanUndo(ctx, storefront, ""))(o)
				return append(plan.Effects(), plan.Order())
			},
		},
		{
			action: "cancel-undo", needs: access.EnvDeploy, shows: "giving up|has given the undo up",
			prepare: func() []string {
				o.Await("the undo fetches the snapshot", o.trap.Load().reached.Load)
				id := answerOf(o.api.PlanUndo(ctx, storefront, ""))(o).Progress.ID
				return []string{"environment", storefront, "undo", id}
			},
		},
		{
			action: "stop", needs: access.EnvDeploy, shows: "stopped",
			spent:   "runs nothing",
			prepare: func() []string { o.resume(); return o.settled()() },
		},
	}
}

func (o *office) releaseCases() []actionCase {
	ctx := o.t.Context()
	promote := func(version string) []string {
		p := answerOf(o.api.Promote(ctx, "", "shop", "stable", release.PromoteRequest{Version: version}))(o)
		return []string{"promotion", p.ID}
	}
	channel := func() release.Channel {
		return answerOf(o.api.Channel(ctx, "shop", "stable", apiclient.Page{}))(o).Channel
	}
	o.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{}, nil)
	first, second := o.push(good), o.release(good)
	o.via.Call(http.MethodPost, "/v1/channels/shop/stable", release.ChannelRequest{Approvals: new(1)}, nil)
	stable := []string{"project", "shop", "channel", "stable"}
	o.maintain(fsm.NoReleasePromotion)
	o.operator.open("promote", append(stable, "version", second)...).requireRefusal("NoReleasePromotion., which")
	o.maintain(fsm.Normal)
	o.operator.open("promote", append(stable, "version", "typo")...).requireRefusal("no release shop typo")
	return []actionCase{
		{
			action: "promote", needs: access.ReleasePromote, prepare: fixed(append(stable, "version", second)...),
			spent: "has a promotion that has not finished",
			shows: "Pending ?Withdraw… promote.*You have requested it",
		},
		{
			action: "withdraw", needs: access.ReleasePromote, shows: "Withdrawn.*withdrawn by operator",
			spent:   "is Withdrawn and cannot be",
			prepare: func() []string { return []string{"promotion", channel().InFlight} },
		},
		{
			action: "reject", needs: access.ReleaseApprove, prepare: func() []string { return promote(second) },
			spent: "is Rejected and cannot be",
			typed: []string{"reason", "not today"}, shows: "rejected by operator: not today",
		},
		{
			action: "approve", needs: access.ReleaseApprove,
			spent:   "is Published and cannot be",
			prepare: func() []string { return promote(second) }, shows: "Published",
		},
		{
			action: "rollback-channel", needs: access.ReleasePromote,
			spent:   "has a promotion that has not finished",
			prepare: fixed(stable...), shows: first + " to the channel stable",
		},
	}
}

// forkBuildSQL stores a fork's build that waits for approval. Only a forge with pull requests would make one.
const forkBuildSQL = `
SET session_replication_role = replica;
INSERT INTO forge.builds (id, repository_id, number, cause, event, ref, commit, seq, pull, state)
SELECT '%s', repository_id, 99, 'start', 'pull_request', 'refs/pull/1/head', commit, 1, '{"number": 1, "fork": true}',
       'waiting' FROM forge.builds LIMIT 1;
RESET session_replication_role`

func (o *office) submit(spec runs.RunSpec) (id string) {
	var run runs.RunDocument
	o.via.Call(http.MethodPost, "/v1/runs", spec, &run)
	return run.ID
}

func waitingJob(labels ...string) []runs.JobSpec {
	return []runs.JobSpec{{Name: "test", Argv: []string{"wait"}, Labels: labels}}
}

func (o *office) buildCases() []actionCase {
	ctx, agent := o.t.Context(), fixed("agent", "agent")
	newestBuild := func(state source.State) func() []string {
		return func() []string {
			var b source.Build
			o.Await("the build is "+string(state), func() bool {
				b = answerOf(o.api.Builds(ctx, apiclient.BuildFilter{}))(o).Builds[0]
				return b.State == state
			})
			return []string{"build", b.ID}
		}
	}
	var run string
	return []actionCase{
		{
			action: "start-build", needs: access.BuildStart,
			prepare: fixed("repository", shopRepository, "ref", "main"), shows: "manual",
		},
		{
			action: "cancel-build", needs: access.BuildCancel,
			spent: "has finished already",
			typed: []string{"reason", "wrong commit"}, shows: `#\d ?cancelled.* cancelled by operator: wrong commit`,
			prepare: func() []string {
				fields := newestBuild(source.Running)()
				o.operator.open("rerun-build", fields...).requireRefusal("only a finished build")
				o.operator.open("start-build", "repository", shopRepository, "ref", "mian").
					requireRefusal("has not seen")
				return fields
			},
		},
		{
			action: "rerun-build", needs: access.BuildStart,
			prepare: newestBuild(source.Cancelled), shows: "reruns an earlier build",
		},
		{
			action: "approve-build", needs: access.BuildApprove, shows: "#99",
			spent: "only while it is waiting",
			prepare: func() []string {
				// Without a pool, the coordinator declines the build as soon as it sees it.
				o.admin.exits(0, "", "repo", "set", shopRepository, "--fork-pool", "forks")
				const id = "01JDVW0000000000000000F0RK"
				o.exec(fmt.Sprintf(forkBuildSQL, id))
				o.Await("the build waits for approval", func() bool {
					return o.count(`SELECT count(*) FROM forge.builds WHERE state = 'waiting' AND reason <> ''`) == 1
				})
				return []string{"build", id}
			},
		},
		{
			action: "cancel-run", needs: access.RunCancel, typed: []string{"reason", "wrong branch"},
			spent: "The run has ended",
			shows: `cancelled by operator: wrong branch`,
			prepare: func() []string {
				o.admin.exits(0, "", "build", "cancel", shopRepository+"#99") // The fork's pool has no agent.
				run = o.submit(runs.RunSpec{Name: "tests", Jobs: waitingJob()})
				o.Await("the job runs", func() bool {
					leases := answerOf(o.api.Run(ctx, run))(o).Jobs[0].Leases
					return len(leases) > 0 && leases[0].AcceptedAt != nil
				})
				return []string{"run", run}
			},
		},
		{
			action: "rerun-run", needs: access.RunSubmit, shows: "reruns an earlier run",
			prepare: func() []string {
				o.Await("the run is over", func() bool { return answerOf(o.api.Run(ctx, run))(o).Counts.Open() == 0 })
				require.NotContains(o.t, o.browse("/console/runs/"+run, nil), "by a client")
				require.Contains(o.t, o.browse("/console/runs?name=TESTS", nil), run)
				require.Regexp(o.t, `operator ?run.cancel.*wrong branch`, textOf(o.browse("/console/audit", nil)))
				return []string{"run", run}
			},
		},
		{
			action: "drain-agent", needs: access.ClusterManage, prepare: agent, shows: "Undrain",
			spent: "done already",
		},
		{
			action: "undrain-agent", needs: access.ClusterManage, prepare: agent, shows: "Drain",
			spent: "done already",
		},
		{
			action: "release-agent", needs: access.ClusterManage, shows: "Agent agent ?(ready|busy)",
			spent: "done already",
			prepare: func() []string {
				o.admin.exits(0, "", "agents", "quarantine", "agent", "--reason", "its disk is full")
				return agent()
			},
		},
	}
}

func (o *office) clusterCases() []actionCase {
	var follower []string
	pickFollower := func() []string {
		status := o.via.Await("the fleet is healthy", func(s health.ClusterStatus) bool {
			return s.Headline == health.Healthy
		})
		i := slices.IndexFunc(status.Members, func(m health.MemberRow) bool { return !m.Leader })
		follower = []string{"node", status.Members[i].Name}
		return follower
	}
	return []actionCase{
		{
			action: "drain", needs: access.ClusterManage, prepare: pickFollower, shows: "draining",
			spent: "is drained already",
		},
		{
			action: "undrain", needs: access.ClusterManage,
			spent: "is active already",
			shows: "^Members",
			prepare: func() []string {
				require.Regexp(o.t, "Can stop now ?no", textOf(o.browse("/console/members", nil)))
				require.Contains(o.t, textOf(o.browse("/console/fleet", nil)), "so no other may")
				return follower
			},
		},
		{
			action: "transfer-leader", needs: access.ClusterManage, prepare: pickFollower, shows: "elected in term",
			spent: "leads already",
		},
		{
			action: "maintenance", needs: access.ClusterMaintenance,
			prepare: fixed("state", "NoScheduling", "reason", "new disks", "for", "1h"),
			plan:    fixed(health.MaintenanceEffect(fsm.NoScheduling)),
			shows:   `History.*NoScheduling ?new disks \(by operator\)`,
		},
	}
}

func TestEveryActionShowsItsPlanActsOnceAndNamesItsPermission(t *testing.T) {
	sample.Long(t)
	inOffice(t, func(t *testing.T, o *office) {
		o.shop = o.openShop()
		for _, cases := range []func() []actionCase{o.rolloutCases, o.releaseCases, o.buildCases, o.clusterCases} {
			for _, c := range cases() {
				o.check(c)
			}
		}
	})
}
