// This file tests what the console says about versions and migrations, and what the audit log shows to a developer.

package services

import (
	"html"
	"net/http"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const shopPage = "/console/environments/" + storefront

func TestConsoleShowsTheUndoPlanAroundARollback(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const page, link = shopPage, shopPage + "?tab=undo&amp;to="
		s := w.openShop()
		rollback := func() consoleForm { return w.press("rollback", "environment", storefront) }
		working, _ := s.ship(sound)
		bad, _ := s.ship(harmful)
		require.Contains(t, w.browse(page, nil), `id="site" href="http://shop.localhost"`)
		require.Regexp(t, "shop:"+bad+` · \d{4}-\d\d-\d\d`, w.browse(page, nil))
		require.Regexp(t, `(?s)shop:`+bad+`.*shop:`+working, w.browse(page+"?tab=history", nil))

		form := rollback()
		snapshot := s.status().Live.Backups[0].Snapshot
		for _, fact := range []string{
			"migration of " + bad, "discards every write to " + production, snapshot, link + working, "shop:" + working,
		} {
			require.Contains(t, form.page, fact)
		}
		require.Contains(t, form.confirm().page, "rollback to "+working)
		w.Await("the page keeps the way back", func() bool { return s.status().Live.Version == working })
		require.Contains(t, w.browse(page, nil), link)
		s.admin.exits(0, undone+bad, undo()...)
		require.NotContains(t, w.browse(page, nil), link)

		t.Log("after a reverted migration, a rollback would go back further than its user may think")
		broken, _ := s.ship(breaksOff)
		require.Contains(t, w.browse(page, nil), link)
		require.Contains(t, rollback().page, broken+" was taken back already")
	})
}

func TestConsoleUndoesAMigration(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		plan := func() consoleForm {
			return consoleForm{browser: w.browser(), action: "undo", page: w.browse(shopPage+"?tab=undo", nil)}
		}
		s.ship(harmful)
		outdated := plan()
		working, _ := s.ship(sound)
		bad, _ := s.ship(harmful)

		t.Log("the application's page shows its database's snapshots, and a database has no site")
		require.Regexp(t, `(?s)Its database.*`+production+`.*Run a drill.*before the migration of `+bad,
			w.browse(shopPage+"?tab=data", nil))
		require.Regexp(t, `(?s)This database.*before the migration of `+bad, w.browse(consolePage+"?tab=data", nil))
		require.NotContains(t, w.browse(consolePage, nil), "begin-maintenance")
		require.Contains(t, w.browse(shopPage, nil), "begin-maintenance")

		t.Log("neither another name nor an outdated plan begins an undo")
		require.Contains(t, plan().confirm("typed", production).page, "nothing was changed")
		require.Contains(t, outdated.confirm("typed", storefront).page, "FY-API-030")
		require.Empty(t, s.status().Undoing)

		t.Log("an undo that is given up changes nothing, and its form does not begin another")
		held := &trap{phase: model.Fetch, resume: make(chan struct{})}
		s.trap.Store(held)
		form := plan()
		progress := form.confirm("typed", storefront).page
		require.Contains(t, progress, "Prepare the old version")
		s.Await("the undo fetches the snapshot", held.reached.Load)
		require.Contains(t, w.browse(shopPage, nil), "is in progress: the site is read-only")
		for _, page := range []consoleForm{
			w.press("deploy", "environment", storefront, "version", working),
			w.press("rollback", "environment", storefront), w.press("restart", "environment", storefront),
		} {
			page.requireRefusal("is taking " + storefront + " back")
		}
		s.admin.exits(1, "is taking "+storefront+" back", "env", "plan", storefront, working)
		require.Contains(t, textOf(w.press("stop").page), "keep running without it: "+storefront)
		s.admin.exits(cli.ExitRefused, "keep running without it: "+storefront, "env", "stop", production)
		id := regexp.MustCompile(`name="undo" value="(\w+)"`).FindStringSubmatch(progress)[1]
		w.press("cancel-undo", "environment", storefront, "undo", id).confirm()
		close(held.resume)
		require.Equal(t, model.UndoCancelled, s.lastUndo().Progress.Outcome)
		form.confirm("typed", storefront)
		require.Empty(t, s.status().Undoing)
		s.requireUnchanged(bad)

		t.Log("the history has one entry for each undo")
		plan().confirm("typed", storefront)
		done := s.lastUndo()
		s.requireBackAt(working, bad)
		require.Contains(t, w.browse(shopPage, nil), "It has taken "+storefront+" back to "+working)
		history := w.browse(shopPage+"?tab=history", nil)
		require.Equal(t, 2, strings.Count(history, "undo of "+bad))
		require.Regexp(t, `(?s)Discarded the writes to `+production+`.*`+done.Discarded[0].Snapshot, history)
		require.NotRegexp(t, `>(stop|rollback|restart|restore) `, history)
		data := textOf(w.browse(shopPage+"?tab=data", nil))
		require.Contains(t, data, done.Discarded[0].Snapshot+" --from "+production)
		require.Regexp(t, `--from `+production+`.*discards every later write.* restore `+production, data)
	})
}

func TestConsoleUndoesTheMigrationThatWasChosen(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		working, _ := s.ship(sound)
		bad, _ := s.ship(harmful)
		chosen := s.status().Live.ID
		later, _ := s.ship(sound)
		link := "?tab=undo&amp;of=" + chosen
		for _, page := range []string{"?rollout=" + chosen, "?tab=history", "?tab=data", "?tab=undo"} {
			require.Contains(t, w.browse(shopPage+page, nil), link, page)
		}
		plan := func() string { return w.browse(shopPage+html.UnescapeString(link), nil) }
		form := consoleForm{browser: w.browser(), action: "undo", page: plan()}
		require.Contains(t, form.page, "Undo the migration of "+bad+", "+later+"?")

		refused := form.confirm("typed", "shop/typo", "close-first", "on")
		require.Regexp(t, `(?s)name="close-first" checked.*value="shop/typo"`, refused.page)
		refused.confirm("typed", storefront)
		s.lastUndo()
		s.requireBackAt(working, bad)
		require.Empty(t, s.damage(storefront))
		require.NotContains(t, plan(), `action="/console/act/undo"`)

		t.Log("only a migration that can be undone has a button")
		data := w.browse(shopPage+"?tab=data", nil)
		require.Equal(t, 2, strings.Count(data, ">undone</span>"))
		buttons := regexp.MustCompile(`href="([^"]+)">Undo…`).FindAllStringSubmatch(data, -1)
		require.Len(t, buttons, 1)
		require.Contains(t, w.browse(html.UnescapeString(buttons[0][1]), nil), "Undo the migration of "+working+"?")
	})
}

func TestEveryUndoneVersionIsMarkedAndNoneIsPreselected(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		later, _ := s.ship(sound)
		s.admin.exits(0, "", "release", "channel", "set", "shop/stable", "--after", storefront)
		s.admin.exits(0, undone, undo("--to", "sound1")...)

		require.Equal(t, []string{bad, later}, s.status().UndoneVersions)
		require.Equal(t, 2, strings.Count(s.admin.exits(0, "", "env", "history", storefront), "migration undone"))
		require.Equal(t, 2, strings.Count(w.browse(shopPage+"?tab=history", nil), ">undone<"))
		page := w.browse(shopPage, nil)
		require.Contains(t, page, `value="sound1" selected`)
		require.Equal(t, 2, strings.Count(page, "(migration undone)"))
		s.admin.exits(0, "its migration was undone", "release", "show", "shop", bad)
		s.admin.exits(1, "has undone the migration", "release", "promote", "shop", bad, "--to", "stable", "--wait")

		s.admin.exits(0, "will run it again", "env", "plan", storefront, bad)
		require.NotContains(t, s.admin.exits(0, "", "env", "plan", storefront, "sound1"), "again")
		question := w.browse("/console/act/deploy?environment="+storefront+"&version="+bad, nil)
		require.Contains(t, question, `name="migrate-again" required`)

		t.Log("a version that is named returns, and its first rollout stays marked")
		s.admin.exits(0, "live", "env", "deploy", storefront, bad, "--wait")
		require.Equal(t, []string{later}, s.status().UndoneVersions)
		require.Equal(t, 2, strings.Count(s.admin.exits(0, "", "env", "history", storefront), "migration undone"))
	})
}

func TestVersionWhoseMigrationARestoreHasTakenBackIsNotPreselected(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		s := w.openShop()
		bad, _ := s.ship(harmful)
		snapshot := s.status().Live.Backups[0].Snapshot
		s.ship(sound)
		s.admin.exits(0, "live", "env", "restore", production, snapshot, "--yes")
		s.Await("the first version is back", func() bool { return s.status().Live.Version == "sound1" })
		require.Contains(t, w.browse(shopPage, nil), `value="sound1" selected`)
		s.admin.exits(0, "will run it again", "env", "plan", storefront, bad)
	})
}

func TestAuditLogHidesTheCommandLinesOfOtherProjects(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const password = "--password=opensesame"
		w.deploy()
		w.Await("a host has reported the switch, as env exec needs", func() bool {
			return w.environment().Hosts[0].Current
		})
		admin, own, other := &pipeline{w: w, admin: true}, w.withToken("own", "--developer", "shop"), w.withToken("other", "--developer", "blog")
		w.via.Call(http.MethodPost, envPath+"/exec", model.ExecRequest{Run: []string{"true", password}}, nil)
		for _, reader := range []*pipeline{admin, own} {
			reader.exits(0, password, "audit", "list", "-o", "json")
		}
		for _, filter := range [][]string{nil, {"--action", "env.exec"}, {"--target", production}} {
			require.NotContains(t, other.exits(0, "env.exec", append([]string{"audit", "list", "-o", "json"}, filter...)...), password)
		}
	})
}
