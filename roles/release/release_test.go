// This file tests forgeyard release: promotions, approvals, failures and their repair, and invalid input.

package release_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/channels"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestReleaseCanBePromotedApprovedAndRolledBack(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	require.NoError(t, os.Chmod(s.write("dist/bin/app", "binary"), 0o755))
	s.write("dist/empty", "")
	s.ok("create app 1.0 --file " + s.path("dist"))
	s.ok("create app 1.0 --file " + s.path("dist"))
	s.refused("create app 1.0 --file "+s.path("dist/empty"), "FY-REL-003", `"bin/app" differs`)
	s.create("1.1")
	s.ok("channel set app/stable --publish downloads --publish bucket --publish notify --approvals 1")
	s.refused("rollback app/stable", "no earlier release")

	p := s.promotion("promote app 1.0 --to stable")
	require.Equal(t, "approval (0 of 1)", p.Waiting)
	s.refused("approve "+p.ID, "FY-REL-009")
	s.refused("promote app 1.1 --to stable", "FY-REL-006", p.ID)
	s.refused("channel set app/stable --approvals 0", "FY-REL-006")
	require.NoDirExists(t, s.path("downloads"))
	require.Contains(t, s.ok("approve "+strings.ToLower(p.ID[:20])+" --wait --endpoint "+s.socket), "Published")

	sums := fmt.Sprintf("%x  bin/app\n%x  empty\n", artifactmodel.DigestOf([]byte("binary")).Bytes(), artifactmodel.DigestOf(nil).Bytes())
	for name, content := range map[string]string{"bin/app": "binary", "empty": "", "SHA256SUMS": sums} {
		require.Equal(t, content, s.read("downloads/app/1.0/"+name))
		require.Equal(t, content, s.s3.Object("app/1.0/"+name))
	}
	info, err := os.Stat(s.path("downloads/app/1.0/bin/app"))
	require.NoError(t, err)
	require.EqualValues(t, 0o755, info.Mode())
	require.Equal(t, s.pointer("app/stable"), s.s3.Pointer("app/stable"))
	s.awaitHooks("1.0")

	cancelled := s.promotion("promote app 1.1 --to stable")
	require.Equal(t, model.Cancelled, s.promotion("cancel "+cancelled.ID).State)
	s.refused("approve "+cancelled.ID+" --endpoint "+s.socket, "FY-REL-010")
	s.refused("cancel "+p.ID, "FY-REL-010")

	s.ok("channel set app/stable --approvals 0")
	s.refused("promote app 1.1 --to stable --expect 0.9", "FY-REL-007")
	s.ok("promote app 1.1 --to stable --expect 1.0 --wait")
	back := s.promotion("rollback app/stable --wait --idempotency-key once")
	require.Equal(t, []any{"1.0", int64(3)}, []any{back.Version, back.Seq})
	require.Equal(t, back.ID, s.promotion("rollback app/stable --idempotency-key once").ID, "a repetition rolls back no further")
	s.refused("promote app 1.1 --to stable --idempotency-key once", "FY-REL-008")
	require.Equal(t, "1.0", s.s3.Pointer("app/stable").Version)
	s.awaitHooks("1.0 1.1 1.0")

	require.Regexp(t, `(?s)has 1.0.*3 .* rollback.*2 .*(Withdrawn|Replaced).*1 +`+p.ID, s.ok("history app/stable"))
	require.Regexp(t, `(?s)1.1 .*more: add --after`, s.ok("list app --limit 1"))
	require.Regexp(t, `app/stable +1.0 +3 +downloads,bucket,notify`, s.ok("channel list"))
	require.Regexp(t, `notify +at-least-once`, s.ok("show app 1.0"))
	_, err = channels.Check(t.Context(), s.connect(s.db.Super), "downloads", s.path("downloads"))
	require.NoError(t, err)

	require.Equal(t, []string{"promotion.pending", "promotion.approved", "promotion.promoting", "publication.published", "publication.published", "promotion.published", "publication.published"},
		s.column(`SELECT kind FROM forge.outbox WHERE data->>'promotion' = '`+p.ID+`' AND data->>'subject' = 'channel/app/stable' ORDER BY seq`))
	require.Subset(t, s.column(`SELECT concat_ws(' ', actor, action, target) FROM coordination.audit`), []string{
		"loopback release.create release/app/1.0", "loopback release.channel channel/app/stable", "loopback release.promote channel/app/stable",
		"socket release.approve channel/app/stable", "loopback release.publish channel/app/stable", "loopback release.rollback channel/app/stable",
	})
	_, metrics := s.request(http.MethodGet, "/metrics", "")
	require.Contains(t, metrics, `forgeyard_release_promotions_total{state="Published"} 3`)
}

func TestApproverNamesIgnoreCaseAndRejectionIsFinal(t *testing.T) {
	s := newStandalone(t, "")
	as := func(name string) string {
		file := t.TempDir() + "/token"
		made := runCLI(t.Context(), s.socket, "token create "+name+" --permission release.read,release.promote,release.approve --out "+file)
		require.Zero(t, made.code, made.err)
		return " --token-file " + file
	}
	s.create("1.0")
	s.ok("channel set app/stable --approvals 2")
	p := s.promotion("promote app 1.0 --to stable" + as("alice"))
	s.refused("approve "+p.ID+as("Alice"), "FY-REL-009")
	s.ok("approve " + p.ID + as("bob"))
	require.Equal(t, "approval (1 of 2)", s.promotion("approve "+p.ID+as("BOB")).Waiting)

	require.Contains(t, s.ok("reject "+p.ID+" --reason untested"), "rejected by loopback: untested")
	require.Equal(t, "rejected: untested", s.promotion("reject "+p.ID+" --reason again").Reason)
	s.refused("approve "+p.ID, "FY-REL-010")
}

func TestConcurrentRequestsCreateOnlyOnePromotion(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	for channel, flags := range map[string]string{"one": "", "all": " --idempotency-key same"} {
		s.ok("channel set app/" + channel + " --approvals 1")
		outcomes := make([]outcome, 8)
		var all sync.WaitGroup
		for i := range outcomes {
			all.Go(func() { outcomes[i] = s.run("promote app 1 -o name --to " + channel + flags) })
		}
		all.Wait()
		ids, accepted := s.column(`SELECT id FROM forge.promotions WHERE channel = '`+channel+`'`), 0
		require.Len(t, ids, 1)
		for _, o := range outcomes {
			if o.code == 0 {
				accepted++
				require.Equal(t, "promotion/"+ids[0]+"\n", o.out)
			} else {
				require.Contains(t, o.err, "FY-REL-006")
			}
		}
		require.Equal(t, map[string]int{"one": 1, "all": len(outcomes)}[channel], accepted)
	}
}

// failPointer makes the fake bucket answer every write of a channel pointer with the given HTTP status.
func (s *standalone) failPointer(status int, code string) {
	s.s3.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if r.Method != http.MethodPut || !strings.HasSuffix(r.URL.Path, ".json") {
			server.ServeHTTP(w, r)
			return
		}
		w.WriteHeader(status)
		fmt.Fprintf(w, "<Error><Code>%s</Code><Message>no</Message></Error>", code)
	})
}

func TestPartlyFailedPromotionCanBeRolledBackOrRetried(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1", "2", "3")
	s.ok("channel set app/stable --publish downloads,bucket,notify")
	s.ok("promote app 1 --to stable --wait")
	s.ok("promote app 2 --to stable --wait")

	s.failPointer(http.StatusForbidden, "AccessDenied")
	s.refused("promote app 3 --to stable --wait", "FY-REL-013", "keeps 2")
	require.Regexp(t, `(?s)AccessDenied.*the pointer has moved at downloads.*downloads +pointer +Published.*bucket +pointer +Failed.*notify +at-least-once +Pending`, s.ok("show app 3"))
	require.Equal(t, []string{"3", "2"}, []string{s.pointer("app/stable").Version, s.s3.Pointer("app/stable").Version})
	failed := s.column(`SELECT id FROM forge.promotions WHERE state = 'Failed'`)[0]

	s.s3.Intercept(nil)
	require.Equal(t, "2", s.promotion("rollback app/stable --wait").Version, "the current release is published again")
	require.Equal(t, "2", s.pointer("app/stable").Version)
	s.ok("retry " + failed + " --wait")
	require.Equal(t, []string{"3", "3"}, []string{s.pointer("app/stable").Version, s.s3.Pointer("app/stable").Version})
	s.refused("retry "+failed, "FY-REL-007")
	s.awaitHooks("1 2 2 3")
}

func TestStuckChannelDoesNotBlockOthersAndCanBeAbandoned(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	s.ok("channel set app/stuck --publish bucket --global")
	s.ok("channel set app/next --publish downloads --global")
	s.ok("channel set app/free --publish downloads")
	s.failPointer(http.StatusServiceUnavailable, "SlowDown")
	stuck := s.promotion("promote app 1 --to stuck")
	s.eventually(func() bool { return strings.HasPrefix(s.promotion("show "+stuck.ID).Waiting, "publisher bucket") })
	next := s.promotion("promote app 1 --to next")
	s.ok("promote app 1 --to free --wait")
	require.Equal(t, model.Approved, s.promotion("show "+next.ID).State, "global channels take turns")

	s.refused("cancel "+stuck.ID, "--force")
	stuck = s.promotion("cancel --force " + stuck.ID)
	require.Equal(t, []model.State{model.Failed, model.Unknown}, []model.State{stuck.State, stuck.Publications[0].State})
	require.Contains(t, stuck.Reason, "unknown whether the pointer has moved at bucket")
	s.eventually(func() bool { return s.promotion("show "+next.ID).State == model.Published })
}

func TestCoordinatorRereadsTheChannelPointerAfterALostS3Reply(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	s.ok("channel set app/stable --publish bucket")
	var lost atomic.Bool
	var files atomic.Int32
	s.s3.Intercept(func(w http.ResponseWriter, r *http.Request, server http.Handler) {
		if strings.HasSuffix(r.URL.Path, "/1/app") {
			files.Add(1)
		}
		if r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, "stable.json") && lost.CompareAndSwap(false, true) {
			server.ServeHTTP(httptest.NewRecorder(), r)
			panic(http.ErrAbortHandler)
		}
		server.ServeHTTP(w, r)
	})
	p := s.promotion("promote app 1 --to stable --wait")
	require.Equal(t, model.Published, p.State, p.Reason)
	require.Equal(t, 2, p.Publications[0].Attempts)
	require.EqualValues(t, 2, files.Load(), "one HEAD and one PUT: what was published is not redone")
}

func TestDeadWebhookDoesNotBlockItsChannel(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1", "2", "3", "4")
	s.ok("channel set app/stable --publish notify --global")
	s.hookStatus.Store(http.StatusServiceUnavailable)
	first := s.promotion("promote app 1 --to stable --wait")
	s.ok("promote app 2 --to stable --wait")
	s.ok("promote app 3 --to stable --wait")
	s.eventually(func() bool { return s.promotion("show " + first.ID).Publications[0].Attempts > 0 })
	require.Equal(t, model.Published, s.promotion("cancel --force "+first.ID).State, "only its notification is given up")
	s.hookStatus.Store(http.StatusOK)
	s.awaitHooks("2 3")

	s.hookStatus.Store(http.StatusGone)
	refused := s.promotion("promote app 4 --to stable --wait")
	s.eventually(func() bool { return strings.Contains(s.ok("show "+refused.ID), "410 Gone") })
	s.hookStatus.Store(http.StatusOK)
	s.ok("retry " + refused.ID)
	s.awaitHooks("2 3 4")
}

func TestUnknownChannelPointerIsNotSilentlyOverwritten(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	s.ok("channel set app/stable --publish downloads")
	const lost = "01ARZ3NDEKTSV4RRFFQ69G5FAV"
	s.write("downloads/app/stable.json", `{"project":"app","channel":"stable","version":"9","promotion":"`+lost+`","seq":9,"cluster":"other","generation":1,"epoch":900}`)
	p := s.promotion("promote app 1 --to stable --wait")
	require.Equal(t, model.Failed, p.State)
	require.Contains(t, p.Reason, "--overwrite-pointer "+lost)
	require.Equal(t, "9", s.pointer("app/stable").Version)
	s.ok("promote app 1 --to stable --wait --overwrite-pointer " + lost)
	require.Equal(t, "1", s.pointer("app/stable").Version)
}

func TestBadInputChangesNothing(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	s.ok("channel set app/stable --publish downloads")
	digest := artifactmodel.DigestOf([]byte("content of 1"))
	files := func(names ...string) string {
		for i, name := range names {
			names[i] = fmt.Sprintf(`{"name":"%s","digest":"%s"}`, name, digest)
		}
		return `"files":[` + strings.Join(names, ",") + `]}`
	}
	const v2 = `{"project":"app","version":"2",`
	for _, c := range []struct{ path, body, cause string }{
		{"/v1/releases", `{"project":"app","version":"../x",` + files("a"), "not a valid version"},
		{"/v1/releases", `{"project":"app","version":"channels",` + files("a"), "reserved"},
		{"/v1/releases", `{"project":"app","version":"stable.json",` + files("a"), "reserved"},
		{"/v1/releases", `{"project":"../x","version":"2",` + files("a"), "not a valid project"},
		{"/v1/releases", v2 + files("../x"), "component"},
		{"/v1/releases", v2 + files("/x"), "component"},
		{"/v1/releases", v2 + files(`a\nb`), "control character"},
		{"/v1/releases", v2 + files(`a\u0000`), "control character"},
		{"/v1/releases", v2 + files("a", "a"), "two files"},
		{"/v1/releases", v2 + files("a", "a/b"), "both a file and the folder"},
		{"/v1/releases", v2 + files("SHA256SUMS/a"), "both a file and the folder"},
		{"/v1/releases", v2 + files(), "1 to 1000 files"},
		{"/v1/releases", v2 + `"files":[{"name":"a","digest":"` + artifactmodel.DigestOf(nil).String() + `"}]}`, "not been uploaded"},
		{"/v1/releases", v2 + `"files":[{"name":"a","mode":"4755","digest":"` + digest.String() + `"}]}`, "mode"},
		{"/v1/releases", v2 + `"run":"01ARZ3NDEKTSV4RRFFQ69G5FAV"}`, "no run"},
		{"/v1/release-files?digest=" + digest.String(), "other", "FY-CAS-009"},
		{"/v1/channels/app/..%2Fx", `{}`, "not a valid channel"},
		{"/v1/channels/app/beta", `{"publishers":["../x"]}`, "no publisher"},
		{"/v1/channels/app/beta", `{"approvals":-1}`, "between 0 and 16"},
		{"/v1/channels/app/stable/promote", `{"version":"../x"}`, "not a valid version"},
		{"/v1/channels/app/stable/promote", `{"version":"2"}`, "no release app 2"},
		{"/v1/channels/app/beta/promote", `{"version":"1"}`, "no channel"},
		{"/v1/promotions/%00/approve", `{}`, "no promotion"},
	} {
		status, answer := s.request(http.MethodPost, c.path, c.body)
		require.Equal(t, 4, status/100, "%s: %s", c.body, answer)
		require.Contains(t, answer, c.cause)
	}
	s.refused("create app ../x --file "+s.path("build"), "FY-REL-001")
	s.refused("create app 2 --file "+s.path("build/app")+"=../x", "FY-REL-001")
	s.refused("create app 2 --file "+s.path("missing"), "no such file")
	s.refused("history ../x", "FY-REL-001")
	require.Equal(t, []string{"release.created", "channel.configured"}, s.column(`SELECT kind FROM forge.outbox WHERE data ? 'subject' ORDER BY seq`))
	require.NoDirExists(t, s.path("downloads"))
}

func TestDatabaseRejectsInvalidChangesToReleasesAndPromotions(t *testing.T) {
	s := newStandalone(t, "")
	s.create("1")
	s.ok("channel set app/stable --publish downloads")
	s.ok("promote app 1 --to stable --wait")
	s.ok("channel set app/stable --approvals 1")
	s.ok("promote app 1 --to stable --endpoint " + s.socket)
	const fenced = `SELECT coordination.fence(role, generation, epoch) FROM coordination.fence WHERE role = 2; `
	app := s.connect(s.db.App)
	for sql, state := range map[string]string{
		`UPDATE forge.releases SET files = '[1]'`:                                                          "42501",
		`DELETE FROM forge.promotions`:                                                                     "42501",
		`UPDATE forge.channels SET seq = 2`:                                                                "FY002",
		`UPDATE forge.publications SET state = 'Failed'`:                                                   "FY002",
		`UPDATE forge.promotions SET state = 'Approved' WHERE state = 'Pending'`:                           "FY301",
		`UPDATE forge.promotions SET state = 'Cancelled' WHERE state = 'Published'`:                        "FY301",
		`INSERT INTO forge.approvals SELECT id, requested_by FROM forge.promotions`:                        "FY302",
		fenced + `UPDATE forge.promotions SET state = 'Published', seq = 2 WHERE state = 'Pending'`:        "FY301",
		fenced + `UPDATE forge.publications SET state = 'Unknown'`:                                         "FY301",
		fenced + `UPDATE forge.promotions SET state = 'Failed', reason = 'late' WHERE state = 'Published'`: "FY301",
	} {
		_, err := app.Exec(t.Context(), sql)
		require.ErrorContains(t, err, state, sql)
	}
}

func TestCommandsReportAMissingCoordinatorRole(t *testing.T) {
	s := newStandalone(t, "roles: [SchedulerLeader],")
	for _, line := range []string{"create app 1 --file " + s.write("app", "x"), "channel set app/stable", "promote app 1 --to stable"} {
		s.refused(line, "FY-REL-011", "add ReleaseCoordinator to roles")
	}
}

func TestGitMetadataIsLeftOutOfARelease(t *testing.T) {
	s := newStandalone(t, "")
	for _, name := range []string{"index.html", ".gitignore", ".well-known/a", ".git/config", "theme/.git", "theme/z.css", "old/.svn/entries"} {
		s.write("site/"+name, "x")
	}
	o := s.run("create site 1 -o json --file " + s.path("site"))
	require.Contains(t, o.err, "left out: "+s.path("site/.git"))
	var r model.Release
	require.NoError(t, json.Unmarshal([]byte(o.out), &r))
	var names []string
	for _, f := range r.Files {
		names = append(names, f.Name)
	}
	require.Equal(t, []string{".gitignore", ".well-known/a", "index.html", "theme/z.css"}, names)
}
