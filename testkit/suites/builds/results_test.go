// This file tests the commit statuses of environments, the staging gate before a promotion, and notifications.

package builds

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/fsm"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/internal/pushes"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// stagedRelease is a build file that releases the commit's service.yaml, and promotes it to staging and then to production.
const stagedRelease = `
jobs:
  pack: {argv: [pack], outputs: [{name: app, path: service.yaml}]}
release:
  - {project: shop, files: [pack/app], promote: staging}
  - {project: shop, files: [pack/app], promote: production}
`

const (
	onStaging    = "forgeyard/env/shop/staging"
	onProduction = "forgeyard/env/shop/production"
	healthy      = "run: [serve]"
	badMigration = "run: [serve]\nbefore: [\"false\"]"
	diesInWatch  = "run: [serve, die-after=1500ms]"
)

// message is one request that a notification receiver got.
type message struct {
	receiver, id, body string
	signed             bool
	at                 time.Time
}

// receivers simulates a chat and a webhook. The function answer, if set, decides the response to the chat's next request.
type receivers struct {
	mu       sync.Mutex
	attempts []message
	taken    []message
	answer   func(*http.Request) (*http.Response, error)
}

func response(status int, header http.Header) *http.Response {
	return &http.Response{StatusCode: status, Status: http.StatusText(status), Header: header, Body: http.NoBody}
}

func (r *receivers) RoundTrip(req *http.Request) (res *http.Response, err error) {
	body, _ := io.ReadAll(req.Body) // Reading from memory cannot fail.
	m := message{req.URL.Host, req.Header.Get("Webhook-Id"), string(body), req.Header.Get("Webhook-Signature") != "", time.Now()}
	r.mu.Lock()
	r.attempts = append(r.attempts, m)
	decide := r.answer
	r.mu.Unlock()
	if res = response(http.StatusOK, nil); decide != nil && m.receiver == "chat" {
		res, err = decide(req)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err == nil && res.StatusCode == http.StatusOK {
		r.taken = append(r.taken, m)
	}
	return res, err
}

func (r *receivers) answerWith(decide func(*http.Request) (*http.Response, error)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.answer = decide
}

// of returns the requests that the named notification receiver accepted, without duplicates. If the
// `attempts` argument is true, it returns every request sent to that receiver instead.
func (r *receivers) of(receiver string, attempts bool) (found []message) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, m := range map[bool][]message{true: r.attempts, false: r.taken}[attempts] {
		if m.receiver == receiver && (attempts || !slices.ContainsFunc(found, func(f message) bool { return f.id == m.id })) {
			found = append(found, m)
		}
	}
	return found
}

// staged is a test world with a staging and a production environment. A version must be live in staging before it is promoted to production.
type staged struct {
	*world
	receivers *receivers
	heard     int
}

func inStagedWorld(t *testing.T, size int, test func(*testing.T, *staged)) {
	r := &receivers{}
	outside := func(_ *bubble.Node, out *daemon.Outside) { out.Receivers = r }
	o := options{size: size, outside: outside, config: func(w *world, cfg *config.Config) {
		cfg.Roles = append(cfg.Roles, fsm.DeploymentCoordinator)
		cfg.Notify.Receivers = []config.Receiver{
			{Kind: config.SlackReceiver, Name: "chat", URL: "http://chat/services/a-token", Repositories: []string{"acme/*"}},
			{Kind: config.WebhookReceiver, Name: "hook", URL: "http://hook/", Secret: w.secret("receiver", "a-secret-of-thirty-two-characters")},
			{Kind: config.SlackReceiver, Name: "other", URL: "http://other/", Projects: []string{"blog"}},
		}
	}}
	inWorld(t, o, func(t *testing.T, w *world) {
		s := &staged{world: w, receivers: r}
		w.agent("agent", nil)
		w.grant(model.RightsRequest{Releases: &[]model.ReleaseRight{
			{Refs: "branch:main", Project: "shop", Channel: "staging"}, {Refs: "branch:main", Project: "shop", Channel: "production"},
		}})
		for _, name := range []string{"staging", "production"} {
			w.via.Call(http.MethodPost, "/v1/hosts/"+w.StartHost(name).Name+"/labels", service.LabelRequest{Add: []string{"env=" + name}}, nil)
			s.setEnvironment(name, "shop/"+name)
		}
		w.Await("the hosts are present", func() bool { return w.count(`SELECT count(*) FROM forge.hosts h WHERE forge.host_present(h)`) == 2 })
		w.via.Call(http.MethodPost, "/v1/channels/shop/production", release.ChannelRequest{After: new("staging")}, nil)
		test(t, s)
		require.Empty(t, r.of("other", true), "its filter matches nothing")
	})
}

func (s *staged) setEnvironment(name, follow string) {
	s.via.Call(http.MethodPost, "/v1/environments", service.Settings{
		Name: "shop/" + name, Hosts: []string{"env=" + name}, Listen: ":8080", Follow: follow, Rollout: service.Policy{Watch: new(service.Duration(3 * time.Second))},
	}, nil)
}

func (s *staged) ship(run string) (commit string) {
	return s.push(trunk, pushes.Files{buildFile: stagedRelease, "service.yaml": run + "\nhealth: {http: /up, within: 3s, steady: 200ms}\ndrain: 1s\n# after " + s.head})
}

// promotionOf waits until the commit's promotion to production has the given state, and a reason that contains the given text.
func (s *staged) promotionOf(commit string, state release.State, says string) (p release.Promotion) {
	s.t.Helper()
	id := s.reaches(commit, model.Succeeded).Releases[1].Promotion
	s.Await(fmt.Sprintf("the promotion is %s and says %q", state, says), func() bool {
		p = release.Promotion{}
		s.via.Call(http.MethodGet, "/v1/promotions/"+id, nil, &p)
		return p.State == state && strings.Contains(p.Waiting+p.Reason, says) || p.State.Final()
	})
	require.Equal(s.t, state, p.State, p.Reason)
	require.Contains(s.t, p.Waiting+p.Reason, says)
	return p
}

// hears waits for the next notification to reach both the chat receiver and the webhook receiver. It
// requires the notification to have the given kind.
func (s *staged) hears(kind release.News) (text string, n release.Notification) {
	s.t.Helper()
	s.Await("the message "+string(kind), func() bool {
		return len(s.receivers.of("chat", false)) > s.heard && len(s.receivers.of("hook", false)) > s.heard
	})
	chat, hook := s.receivers.of("chat", false)[s.heard], s.receivers.of("hook", false)[s.heard]
	s.heard++
	var shown struct{ Text string }
	var posted struct{ Data release.Notification }
	require.NoError(s.t, errors.Join(json.Unmarshal([]byte(chat.body), &shown), json.Unmarshal([]byte(hook.body), &posted)))
	require.Equal(s.t, kind, posted.Data.Kind, shown.Text)
	require.True(s.t, hook.signed && !chat.signed && hook.id == chat.id && hook.id == posted.Data.ID)
	return shown.Text, posted.Data
}

func (s *staged) hearsNothingMore() {
	s.t.Helper()
	require.Equal(s.t, s.heard, s.count(`SELECT count(*) FROM forge.notifications`))
}

func TestProductionWaitsForStaging(t *testing.T) {
	sample.Long(t)
	inStagedWorld(t, 1, func(t *testing.T, s *staged) {
		t.Log("ten pushes whose migration fails make one message")
		for range 10 {
			bad := s.ship(badMigration)
			require.Contains(t, s.shows(bad, onStaging, model.StatusFailure).Description, "reverted: ")
			s.shows(bad, "forgeyard/push", model.StatusSuccess)
			p := s.promotionOf(bad, release.Failed, "shop/staging has reverted")
			require.Equal(t, []service.Fate{service.FateNone, service.FateReverted}, []service.Fate{p.Outcomes[0].Fate, p.Outcomes[1].Fate})
		}
		text, n := s.hears(release.RolloutReverted)
		require.Contains(t, text, "https://ci.test/console/environments/shop/staging?rollout=")
		require.True(t, n.Commit != "" && n.Author != "" && n.Repository == shop && strings.Contains(n.Cause, "before"), "%+v", n)
		require.Contains(t, s.why("main").Message, "is not live in the environment shop/staging")
		require.Len(t, s.why("main").Build.Rollouts, 2)
		s.hearsNothingMore()

		t.Log("the fix passes the gate only after its watch")
		good := s.ship(healthy)
		s.promotionOf(good, release.Pending, "must stay healthy through its watch")
		require.True(t, s.why("main").Build.Rollouts[0].Expected)
		require.Contains(t, s.why("main").Message, "not live in the environment shop/production: its promotion waits")
		s.shows(good, onProduction, model.StatusSuccess)
		text, n = s.hears(release.EnvironmentMended)
		require.Contains(t, text, "The environment `shop/staging` is fixed")
		require.Equal(t, "https://ci.test/console/environments/shop/staging", n.Link)
		require.True(t, n.Project == "shop" && n.Version != "" && n.Commit != "" && n.Cause == "", "%+v", n)

		t.Log("the watch rolls two versions back")
		for range 2 {
			flaky := s.ship(diesInWatch)
			require.Contains(t, s.shows(flaky, onStaging, model.StatusFailure).Description, "rolled back: ")
			s.promotionOf(flaky, release.Failed, "shop/staging has rolled")
		}
		s.hears(release.RolloutRolledBack)
		require.Equal(t, "#11 live", s.shows(good, onStaging, model.StatusSuccess).Description)
		s.hearsNothingMore()

		t.Log("an approval is wanted only once the gate is open, and a rollback of the channel passes no gate")
		second := s.ship(healthy)
		s.shows(second, onProduction, model.StatusSuccess)
		s.hears(release.EnvironmentMended)
		s.via.Call(http.MethodPost, "/v1/environments/shop/staging/stop", service.RolloutRequest{}, nil)
		waiting := s.ship(healthy)
		s.promotionOf(waiting, release.Pending, "shop/staging, which is stopped")
		s.via.Call(http.MethodPost, "/v1/channels/shop/production/rollback", struct{}{}, nil)
		s.promotionOf(waiting, release.Cancelled, "")
		s.shows(second, onProduction, model.StatusFailure)
		s.hears(release.RolloutRolledBack)

		s.via.Call(http.MethodPost, "/v1/channels/shop/production", release.ChannelRequest{Approvals: new(1)}, nil)
		s.Await("staging is deleted", func() bool {
			_, err := s.via.Ask(t.Context(), http.MethodPost, "/v1/environments/shop/staging/delete", nil, struct{}{}, nil)
			return err == nil
		})
		older := s.ship(healthy)
		s.promotionOf(older, release.Pending, "shop/staging, which has been deleted")
		s.setEnvironment("staging", "shop/tags")
		s.promotionOf(older, release.Pending, "It follows the channel shop/tags, so a tag must be promoted there too")
		newer := s.ship(healthy)
		s.promotionOf(older, release.Cancelled, "")
		s.hearsNothingMore()
		s.setEnvironment("staging", "shop/staging")
		p := s.promotionOf(newer, release.Pending, "approval (0 of 1)")
		_, n = s.hears(release.ApprovalWanted)
		require.Equal(t, []string{"shop", "shop/production", p.Version, shop}, []string{n.Project, n.Subject, n.Version, n.Repository})
		require.Equal(t, "promote requested by "+p.RequestedBy, n.Cause)
		require.Equal(t, "https://ci.test/console/promotions/"+p.ID, n.Link)

		for after, want := range map[string]string{
			"shop/production": "follows the channel shop/production", "blog/staging": "must belong to the project shop", "stagin": "no environment shop/stagin",
		} {
			_, err := s.via.Ask(t.Context(), http.MethodPost, "/v1/channels/shop/production", nil, release.ChannelRequest{After: &after}, nil)
			require.ErrorContains(t, err, want)
		}
	})
}

func TestRollbackOnStagingBlocksPromotionToProduction(t *testing.T) {
	sample.Long(t)
	inStagedWorld(t, 1, func(t *testing.T, s *staged) {
		first := s.ship(healthy)
		s.shows(first, onProduction, model.StatusSuccess)
		s.via.Call(http.MethodPost, "/v1/channels/shop/production", release.ChannelRequest{Approvals: new(1)}, nil)

		t.Log("somebody deploys the older version by name")
		second := s.ship(healthy)
		s.promotionOf(second, release.Pending, "must stay healthy through its watch")
		s.via.Call(http.MethodPost, "/v1/environments/shop/staging/deploy", service.RolloutRequest{Version: s.reaches(first, model.Succeeded).Releases[0].Version}, nil)
		s.promotionOf(second, release.Failed, "shop/staging has rolled")
		s.shows(second, onStaging, model.StatusFailure)

		t.Log("the channel goes back past a version that cannot be deployed")
		s.promotionOf(s.ship(badMigration), release.Failed, "shop/staging has reverted")
		third := s.ship(healthy)
		s.promotionOf(third, release.Pending, "approval (0 of 1)")
		s.via.Call(http.MethodPost, "/v1/channels/shop/staging/rollback", struct{}{}, nil)
		s.promotionOf(third, release.Failed, "the channel shop/staging has rolled")
	})
}

func TestResultNotificationsSurviveFailoverAndReceiverOutages(t *testing.T) {
	sample.Long(t)
	inStagedWorld(t, 3, func(t *testing.T, s *staged) {
		killOwner := func(role fsm.Role) {
			for _, n := range s.Nodes {
				n.Await("all are healthy", func(c health.ClusterStatus) bool { return c.Quorum.VotersHealthy == 3 && c.Roles.Active == 4 })
			}
			owner, epoch := s.ActiveAbove(role, 0, s.Nodes...)
			others := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *bubble.Node) bool { return n == owner })
			s.via = others[0]
			owner.Kill()
			s.ActiveAbove(role, epoch, others...)
			require.NoError(t, owner.Start(daemon.Start{}))
		}
		after := func(what, sql string, role fsm.Role) {
			s.Await(what, func() bool { return s.count(sql) > 0 })
			killOwner(role)
		}
		attempts := func(n int) {
			s.Await(fmt.Sprint(n, " attempts"), func() bool { return len(s.receivers.of("chat", true)) >= n })
		}

		s.receivers.answerWith(func(*http.Request) (*http.Response, error) { return nil, errors.New("connection refused") })
		bad := s.ship("run: [serve]\nbefore: [\"false\", take=2s]")
		after("the rollout runs", `SELECT count(*) FROM forge.rollouts`, role)
		after("it has ended", `SELECT count(*) FROM forge.rollouts WHERE finished_at IS NOT NULL`, role)
		attempts(2)
		s.receivers.answerWith(func(r *http.Request) (*http.Response, error) { <-r.Context().Done(); return nil, r.Context().Err() })
		attempts(len(s.receivers.of("chat", true)) + 1)
		s.receivers.answerWith(func(*http.Request) (*http.Response, error) {
			return response(http.StatusTooManyRequests, http.Header{"Retry-After": {"20"}}), nil
		})
		killOwner(fsm.ReleaseCoordinator) // Kill the coordinator while it is still waiting for the notification receiver's response.
		after("the receiver asks for a pause", `SELECT count(*) FROM forge.notification_deliveries WHERE detail LIKE '%Too Many%'`, fsm.ReleaseCoordinator)
		limited := s.receivers.of("chat", true)
		s.receivers.answerWith(nil)
		s.hears(release.RolloutReverted)
		all := s.receivers.of("chat", true)
		require.GreaterOrEqual(t, all[len(limited)].at.Sub(limited[len(limited)-1].at), 19*time.Second)
		require.False(t, slices.ContainsFunc(all, func(m message) bool { return m.id != all[0].id || m.body != all[0].body }))
		s.shows(bad, onStaging, model.StatusFailure)
		s.promotionOf(bad, release.Failed, "has reverted")

		good := s.ship(healthy)
		after("it is live on staging", `SELECT count(*) FROM forge.rollouts WHERE state = 'live'`, fsm.ReleaseCoordinator)
		after("production has got it", `SELECT count(*) FROM forge.rollouts WHERE environment = 'shop/production'`, role)
		s.shows(good, onStaging, model.StatusSuccess)
		s.shows(good, onProduction, model.StatusSuccess)
		s.hears(release.EnvironmentMended)

		t.Log("the default branch breaks twice, and is fixed; another branch is no news")
		const failing = "env: {SHARED: all, OWN: file}\njobs: {a: {argv: [fail]}, tell: {needs: [a], when: failure, env: {OWN: job}, argv: [tell]}}"
		s.reaches(s.push("refs/heads/topic", pushes.Files{buildFile: failing}), model.Failed)
		s.reaches(s.push(trunk, pushes.Files{buildFile: failing}), model.Failed)
		b := s.reaches(s.push(trunk, pushes.Files{"again": ""}), model.Failed)
		told := s.startsOf(b)[1].env
		require.Equal(t, []string{"a", "https://ci.test/console/builds/" + b.ID, "all", "job"},
			[]string{told["FORGEYARD_FAILED_JOBS"], told["FORGEYARD_BUILD_URL"], told["SHARED"], told["OWN"]})
		s.hears(release.BranchBroken)
		s.push(trunk, pushes.Files{buildFile: "on: pull_request\njobs: {a: {argv: [test]}}"})
		s.push(trunk, pushes.Files{buildFile: "jobs: {a: {argv: [test]}}"})
		s.hears(release.BranchMended)
		s.hearsNothingMore()

		t.Log("why names the pull request's build of a branch whose push is filtered")
		commit := s.openPull("fix", false, pushes.Files{buildFile: "on: pull_request\njobs: {a: {argv: [test]}}"})
		require.Contains(t, s.reaches(commit, model.Succeeded).PullRequestURL, "/acme/shop/pull/1")
		s.repo.Git("update-ref", "refs/heads/fix", commit)
		s.hook(shop, hookSecret)
		s.Await("the push is filtered", func() bool { return s.builds(commit)[0].State == model.Filtered })
		require.Equal(t, model.PullEvent, s.why("fix").Build.Event)
	})
}
