// This file tests what the console says about versions and migrations, and what the audit log shows to a developer.

package services

import (
	"net/http"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestConsoleShowsTheUndoPlanAroundARollback(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const page, command = "/console/environments/" + storefront, "forgeyard env undo " + storefront + " --to "
		s := w.openShop()
		rollback := func() consoleForm { return consoleForm{w: w, action: "rollback"}.send("environment", storefront) }
		working, _ := s.ship(sound)
		bad, _ := s.ship(harmful)
		require.Contains(t, w.browse(page, nil), `id="site" href="http://shop.localhost"`)
		require.Regexp(t, "shop:"+bad+` · \d{4}-\d\d-\d\d`, w.browse(page, nil))
		require.Regexp(t, `(?s)shop:`+bad+`.*shop:`+working, w.browse(page+"?tab=history", nil))

		form := rollback()
		snapshot := s.status().Live.Backups[0].Snapshot
		for _, fact := range []string{"migration of " + bad, "discards every write to " + production, snapshot, command + working + "<", "shop:" + working} {
			require.Contains(t, form.page, fact)
		}
		require.Contains(t, form.confirm().page, "rollback "+working)
		w.Await("the page keeps the way back", func() bool { return s.status().Live.Version == working })
		require.Contains(t, w.browse(page, nil), command)
		s.admin.exits(0, undone+bad, undo()...)
		require.NotContains(t, w.browse(page, nil), command)

		t.Log("after a reverted migration, a rollback would go back further than its user may think")
		broken, _ := s.ship(breaksOff)
		require.Contains(t, w.browse(page, nil), command)
		require.Contains(t, rollback().page, broken+" is no longer live")
	})
}

func TestAuditLogHidesTheCommandLinesOfOtherProjects(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const password = "--password=opensesame"
		w.deploy()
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
