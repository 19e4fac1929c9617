// This file tests the buttons of the console's tab for data.

package services

import (
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// pressLabelled presses the button of a page that has the label, with the fields of its own form.
func (w *world) pressLabelled(path, label string) consoleForm {
	w.t.Helper()
	button := regexp.MustCompile(`action="/console/act/([\w-]+)">(?:<input[^>]*>)*<button>` + label)
	form := button.FindStringSubmatch(w.browse(path, nil))
	require.NotNil(w.t, form, "%s has no button %s", path, label)
	var fields []string
	for name, values := range formOf(form[0], nil) {
		fields = append(fields, name, values[0])
	}
	return w.browser().open(form[1], fields...)
}

func TestConsoleBacksUpAndRunsADrill(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const tab = consolePage + "?tab=data"
		shows := func(pattern string) (page string) {
			t.Helper()
			within(30*time.Second, func() bool {
				page = w.browse(tab, nil)
				return regexp.MustCompile(pattern).MatchString(page)
			})
			require.Regexp(t, pattern, page)
			return page
		}
		w.startDatabase(drilled)
		withBackup := w.withBackup()
		w.set(func(s *model.Settings) { withBackup(s); s.Backup.Cron = "0 0 29 2 *" })
		w.writeRow(w.Hosts[0], "saved")
		require.NotContains(t, shows(`class="backup">none yet`), "Run a drill", "there is no snapshot to restore")

		t.Log("a backup that fails says so, with its cause")
		w.storePassword("a wrong password")
		w.pressLabelled(tab, "Back up now").confirm()
		require.NotContains(t, shows(`the last attempt: failed</span> <a [^>]*\?command=\w+">\w`), "Snapshots")

		t.Log("one that succeeds is listed once, although its confirmation is sent twice")
		w.storePassword("the right password")
		form := w.pressLabelled(tab, "Back up now")
		require.Contains(t, form.page, "Back up the environment "+production)
		require.Contains(t, form.confirm().page, `id="data-`+production, "the confirmation leads back to the tab")
		shows("Snapshots")
		form.confirm()
		page := shows(`class="backup"><time`)
		require.NotContains(t, page, "the last attempt")
		require.Contains(t, page, `<span class="tag">`+w.environment().Data.Backup.Last.ID)
		require.Equal(t, 2, w.count(`SELECT count(*) FROM forge.commands WHERE task = $1`, model.BackupTask))

		t.Log("a drill restores that snapshot, and leaves the live data alone")
		w.writeRow(w.Hosts[0], "later")
		form = w.pressLabelled(tab, "Run a drill")
		require.Zero(t, w.drillsRun(), "nothing runs before the confirmation")
		form.confirm()
		shows(`class="drill">passed .*` + w.environment().Data.Backup.Last.ID)
		require.Equal(t, []string{"later", "saved"}, rowsOn(w.Hosts[0]))
	})
}
