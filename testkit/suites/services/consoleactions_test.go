// This file tests that the console's forms for variables and site maintenance follow the same rules as the commands.

package services

import (
	"context"
	"html"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

const (
	consolePage   = "/console/environments/" + production
	variablesPage = consolePage + "?tab=variables"
)

// browser sends requests to the console of one daemon, with a token unless that is "".
type browser struct {
	w     *world
	node  *bubble.Node
	token string
}

// load returns a page of the console and its address, after any redirect. It posts the form unless that is nil.
func (b browser) load(ctx context.Context, path string, form url.Values) (page, address string, err error) {
	method := http.MethodGet
	if form != nil {
		method = http.MethodPost
	}
	req, err := http.NewRequestWithContext(ctx, method, "http://localhost"+path, strings.NewReader(form.Encode()))
	if err != nil {
		return "", "", err
	}
	req.Header = http.Header{
		"Content-Type": {"application/x-www-form-urlencoded"},
		"Origin":       {"http://localhost"}, "Sec-Fetch-Site": {"same-origin"},
	}
	if b.token != "" {
		req.Header.Set("Authorization", "Bearer "+b.token)
	}
	resp, err := b.node.Client().Do(req)
	if err != nil {
		return "", "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return string(body), resp.Request.URL.RequestURI(), err
}

func (b browser) browse(path string, form url.Values) string {
	b.w.t.Helper()
	page, _, err := b.load(b.w.t.Context(), path, form)
	require.NoError(b.w.t, err)
	return page
}

func (w *world) browser() browser { return browser{w: w, node: w.via} }

func (w *world) browse(path string, form url.Values) string { return w.browser().browse(path, form) }

// consoleForm is a confirmation page of the console.
type consoleForm struct {
	browser
	action, page, address string
}

// press opens the confirmation of an action on production. fields holds alternating names and values.
func (w *world) press(action string, fields ...string) consoleForm {
	w.t.Helper()
	return w.browser().open(action, append([]string{"environment", production}, fields...)...)
}

func (b browser) open(action string, fields ...string) consoleForm {
	b.w.t.Helper()
	page, address, err := b.load(b.w.t.Context(), "/console/act/"+action+"?"+formOf("", fields).Encode(), nil)
	require.NoError(b.w.t, err)
	return consoleForm{b, action, page, address}
}

var hiddenField = regexp.MustCompile(`type="hidden" name="([^"]+)" value="([^"]*)"`)

// formOf returns the hidden fields of a page, with the given ones.
func formOf(page string, fields []string) url.Values {
	form := url.Values{}
	for _, field := range hiddenField.FindAllStringSubmatch(page, -1) {
		form.Set(field[1], html.UnescapeString(field[2]))
	}
	for i := 0; i < len(fields); i += 2 {
		form.Set(fields[i], fields[i+1])
	}
	return form
}

func (f consoleForm) send(ctx context.Context, fields ...string) (_ consoleForm, err error) {
	f.page, f.address, err = f.load(ctx, "/console/act/"+f.action, formOf(f.page, fields))
	return f, err
}

func (f consoleForm) confirm(fields ...string) consoleForm {
	f.w.t.Helper()
	next, err := f.send(f.w.t.Context(), fields...)
	require.NoError(f.w.t, err)
	return next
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
		form = w.press("set-variable", "variable", "TEXT")
		require.Contains(t, html.UnescapeString(form.page), ">\n"+awkward+"</textarea>")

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
		require.NotContains(t, w.press("set-variable", "variable", "API_KEY").page+w.browse("/console/audit", nil), key)

		t.Log("neither an old tab nor a new variable overwrites a value that the user has not seen")
		stale := w.press("set-variable", "variable", "MODE")
		w.piping("").exits(0, "live", envVar("set", "MODE=second")...)
		for _, form := range []consoleForm{stale, w.press("set-variable")} {
			require.Regexp(t, `(?s)FY-API-030.*MODE is &#34;second&#34; now.*>\nmine</textarea>`, form.confirm("name", "MODE", "value", "mine").page)
		}
		first.confirm("name", "MODE", "value", "first")

		t.Log("nor does an old tab overwrite a secret")
		stale = w.press("set-variable", "variable", "API_KEY")
		w.piping("newer").exits(0, "live", envVar("set", "--secret", "API_KEY")...)
		require.Contains(t, stale.confirm("name", "API_KEY", "value", "older", "end-watch", "on").page, "FY-API-030")

		t.Log("another name renames a variable")
		w.press("set-variable", "variable", "TEXT").confirm("name", "WORDS", "value", "few", "end-watch", "on")
		w.haveVariable("WORDS", "few")
		w.awaitPage("It has changed TEXT, WORDS")
		require.NotContains(t, w.browse(variablesPage, nil), "variable-TEXT")
		requested := w.environment().Live.RequestedAt.UTC().Format(time.DateTime)
		w.browser().shows(consolePage+"?tab=history", `restart for TEXT, WORDS · \S+ `+requested+" UTC")

		t.Log("a value that breaks the service is not kept")
		w.press("set-variable", "variable", "MODE").confirm("name", "MODE", "value", "wrong", "end-watch", "on")
		w.awaitPage("The change of MODE was not stored")
		w.haveVariable("MODE", "second")
		w.press("unset-variable", "variable", "WORDS").confirm("end-watch", "on")
		w.awaitPage("It has changed WORDS")
		require.NotContains(t, w.browse(variablesPage, nil), "variable-WORDS")

		t.Log("an absent host is left out only on request")
		w.Net.Isolate(w.Hosts[0].Address())
		w.awaitPresent(2)
		form = w.press("set-variable", "variable", "MODE")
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
