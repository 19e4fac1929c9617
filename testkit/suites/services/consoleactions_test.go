// This file tests that the console's forms for variables and site maintenance follow the same rules as the commands.

package services

import (
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	consolePage   = "/console/environments/" + production
	variablesPage = consolePage + "?tab=variables"
)

// consoleForm is a confirmation page of the console.
type consoleForm struct {
	w            *world
	action, page string
}

// browse returns a page of the console, after any redirect. It posts the form unless that is nil.
func (w *world) browse(path string, form url.Values) string {
	w.t.Helper()
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(w.t.Context(), method, "http://localhost"+path, strings.NewReader(form.Encode()))
	require.NoError(w.t, err)
	req.Header = http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Origin": {"http://localhost"}, "Sec-Fetch-Site": {"same-origin"}}
	resp, err := w.via.Client().Do(req)
	require.NoError(w.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(w.t, err)
	return string(body)
}

// press presses a button of the environment's page. fields holds alternating names and values.
func (w *world) press(action string, fields ...string) consoleForm {
	w.t.Helper()
	return consoleForm{w: w, action: action}.send(append(fields, "environment", production)...)
}

var hiddenField = regexp.MustCompile(`type="hidden" name="([^"]+)" value="([^"]*)"`)

func (f consoleForm) send(fields ...string) consoleForm {
	f.w.t.Helper()
	form := url.Values{}
	for _, field := range hiddenField.FindAllStringSubmatch(f.page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	f.page = f.w.browse("/console/act/"+f.action, form)
	return f
}

func (f consoleForm) confirm(fields ...string) consoleForm {
	f.w.t.Helper()
	return f.send(append(fields, "confirmed", "yes")...)
}

func (w *world) awaitPage(text string) {
	w.t.Helper()
	w.Await("the page says "+text, func() bool { return strings.Contains(w.browse(consolePage, nil), text) })
}

func TestConsoleChangesVariables(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const awkward, key = "\n$2a$12$x \"b\" <c> \\n=ä\nsecond line\n", "the-api-key"
		w.writeSecretKey()
		first := w.press("set-variable")
		require.Contains(t, first.confirm("name", "MODE", "value", "first\r\n").page, "its next deployment applies it")
		w.try(choosy, model.Live)
		w.haveVariable("MODE", "first")

		t.Log("a value arrives unchanged, and a second confirmation does nothing")
		form, before := w.press("set-variable"), w.rolloutCount()
		for range 2 {
			page := form.confirm("name", "TEXT", "value", strings.ReplaceAll(awkward, "\n", "\r\n")).page
			require.Contains(t, page, `id="changed-variables"`)
		}
		w.awaitPage("It has changed TEXT")
		require.Equal(t, before+1, w.rolloutCount())
		require.Contains(t, html.UnescapeString(w.press("set-variable", "name", "TEXT").page), ">\n"+awkward+"</textarea>")

		t.Log("a watch is cut short only on request, and a refused secret is not sent back")
		refused := w.press("set-variable", "secret", "yes").confirm("name", "API_KEY", "value", key)
		require.Contains(t, refused.page, model.ErrBusy.Code)
		require.Contains(t, refused.page, `name="end-watch"`)
		require.NotContains(t, refused.page, key)
		require.NotContains(t, refused.confirm("name", "API_KEY", "value", key, "end-watch", "on").page, key)
		w.haveVariable("API_KEY", key)
		w.haveVariable("TEXT", awkward)
		w.awaitPage("It has changed API_KEY")
		require.NotContains(t, w.browse(consolePage, nil)+w.browse(variablesPage, nil), key)
		require.NotContains(t, w.press("set-variable", "name", "API_KEY").page+w.browse("/console/audit", nil), key)

		t.Log("neither an old tab nor a new variable overwrites a value that the user has not seen")
		stale := w.press("set-variable", "name", "MODE")
		w.piping("").exits(0, "live", envVar("set", "MODE=second")...)
		for _, form := range []consoleForm{stale, w.press("set-variable")} {
			require.Regexp(t, `(?s)FY-API-030.*MODE is &#34;second&#34; now.*>\nmine</textarea>`, form.confirm("name", "MODE", "value", "mine").page)
		}
		first.confirm("name", "MODE", "value", "first")

		t.Log("a value that breaks the service is not kept")
		w.press("set-variable", "name", "MODE").confirm("name", "MODE", "value", "wrong", "end-watch", "on")
		w.awaitPage("The change of MODE was not stored")
		w.haveVariable("MODE", "second")
		w.press("unset-variable", "name", "TEXT").confirm("end-watch", "on")
		w.awaitPage("It has changed TEXT")
		require.NotContains(t, w.browse(variablesPage, nil), "variable-TEXT")

		t.Log("an absent host is left out only on request")
		w.Net.Isolate(w.Hosts[0].Address())
		w.awaitPresent(2)
		form = w.press("set-variable", "name", "MODE")
		require.Contains(t, form.page, `name="leave-out" required`)
		form.confirm("name", "MODE", "value", "third", "end-watch", "on", "leave-out", "on")
		w.awaitPage("It has changed MODE")
		require.Contains(t, w.browse(variablesPage, nil), `id="variable-MODE"><span class="badge warn">pending`)
	})
}

func TestConsoleAsksBeforeItDeletesFilesOutsideOfVolumes(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		const loss = "deletes files: the image declares VOLUME /data"
		w.piping("").exits(0, passed, w.shipping("run: [serve, declares=/data]"+probed, "--image", "127.0.0.1:5000/shop:1")...)
		require.Contains(t, w.press("restart").page, loss)
		require.Contains(t, w.press("deploy", "version", w.release(good)).page, loss)
		form, before := w.press("set-variable"), w.rolloutCount()
		require.Contains(t, form.page, loss)
		form = form.confirm("name", "MODE", "value", "new")
		require.Regexp(t, `(?s)`+model.ErrUnkept.Code+`.*name="discard" required`, form.page)
		require.Equal(t, before, w.rolloutCount())
		form.confirm("name", "MODE", "value", "new", "discard", "on")
		w.haveVariable("MODE", "new")
	})
}

func TestConsoleBeginsAndEndsSiteMaintenance(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		require.Contains(t, w.browse("/console/", nil), " hidden>Repositories</a>", "the fleet has neither a repository nor an agent")

		t.Log("a colleague's page and addresses stay")
		begin := w.press("begin-maintenance")
		w.via.Call(http.MethodPost, envPath+"/maintenance/on", model.MaintenanceRequest{Page: "soon", Allow: []string{"203.0.113.7"}, Reason: "upgrade"}, nil)
		want := w.environment().Maintenance
		begin.confirm()
		require.Equal(t, want, w.environment().Maintenance)
		w.awaitPage("is in site maintenance")

		t.Log("an old confirmation neither begins a maintenance again nor ends a later one")
		end, stale := w.press("end-maintenance"), w.press("end-maintenance")
		end.confirm()
		w.answers(http.StatusOK, "", w.Hosts...)
		begin.confirm()
		require.Nil(t, w.environment().Maintenance)
		absent := w.Hosts[0]
		w.Net.Isolate(absent.Address())
		w.awaitPresent(2)
		begin = w.press("begin-maintenance")
		require.Contains(t, begin.page, "until they connect again: "+absent.Name)
		begin.confirm("reason", "again")
		end.confirm()
		require.Contains(t, stale.confirm().page, "FY-API-030")
		require.Equal(t, "again", w.environment().Maintenance.Reason)

		t.Log("the page claims no success while a host has not confirmed")
		w.awaitPage("not confirmed by " + absent.Name + ".")
		require.NotContains(t, w.browse(consolePage, nil), "Visitors get the maintenance page")
		w.answers(http.StatusOK, "", absent)
	})
}
