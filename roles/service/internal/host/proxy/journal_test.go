// This file tests the proxy's responses and log entries when a service's process misbehaves. It also tests the proxy settings in service.yaml.

package proxy

import (
	"bufio"
	"encoding/json"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// rawProcess starts a fake service and returns its address. On each connection it reads one request, writes
// `answer` verbatim, and closes the connection. If linger is true, it waits for a second request before closing.
func rawProcess(t *testing.T, answer string, linger bool) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			go func() {
				defer conn.Close()
				in := bufio.NewReader(conn)
				if req, err := http.ReadRequest(in); err == nil {
					_, _ = io.Copy(io.Discard, req.Body)
					_, _ = io.WriteString(conn, answer)
				}
				if linger {
					_, _ = in.ReadByte()
				}
			}()
		}
	}()
	return l.Addr().String()
}

// shopBehind returns a test proxy, built by twoSites, that routes shop/production to the address `backend`.
func shopBehind(t *testing.T, backend string, change func(*routes.Entry)) (*Proxy, *environment) {
	h, table := twoSites(t), tableOfTwoSites()
	r, entry := h.environment("shop/production"), table["shop/production"]
	entry.Backend, entry.Version = backend, "1.4"
	if change != nil {
		change(&entry)
	}
	table["shop/production"] = entry
	h.Apply(table)
	return h, r
}

func visitWith(h http.Handler, method, url string, header http.Header) *httptest.ResponseRecorder {
	w, req := httptest.NewRecorder(), httptest.NewRequest(method, url, nil)
	if method == http.MethodPost {
		req = httptest.NewRequest(method, url, strings.NewReader("a=1"))
	}
	if req.RemoteAddr = "10.0.0.2:1234"; header != nil {
		req.Header = header
	}
	h.ServeHTTP(w, req)
	return w
}

func recorded(t *testing.T, r *environment) (requests []model.Request, notes []string) {
	for _, record := range r.journal.TakeRecords("") {
		require.LessOrEqual(t, len(record.Requests), routes.MaxRecord)
		for line := range strings.Lines(string(record.Requests)) {
			requests = append(requests, model.Request{})
			require.NoError(t, json.Unmarshal([]byte(line), &requests[len(requests)-1]), line)
		}
		for _, note := range record.Notes {
			notes = append(notes, note.Text)
		}
	}
	return requests, notes
}

func TestRequestLogExplainsProxyGeneratedResponses(t *testing.T) {
	for cause, c := range map[string]struct {
		answer string
		linger bool
		status int
	}{
		"malformed HTTP answer":                   {"debug output with a secret\r\n\r\n", false, 502},
		"closed the connection without an answer": {"", false, 502},
		"add protocol: h2c":                       {"\x00\x00\x00\x04\x00\x00\x00\x00\x00", false, 502},
		"within proxy.timeout (500ms)":            {"", true, 504},
	} {
		_, r := shopBehind(t, rawProcess(t, c.answer, c.linger), func(e *routes.Entry) {
			if e.Settings.ErrorPage = "/assets/new.js"; c.linger {
				e.Settings.Timeout = model.Duration(500 * time.Millisecond)
			}
		})
		w := visitWith(r, http.MethodPost, "/report?token=hidden", nil)
		require.Equal(t, c.status, w.Code, cause)
		require.Equal(t, "shop/2/assets/new.js", w.Body.String(), "the service's own page")
		requests, notes := recorded(t, r)
		require.Equal(t, c.status, requests[0].Status)
		require.Len(t, notes, 1)
		require.Contains(t, notes[0], "for POST /report: ")
		require.Contains(t, notes[0], cause)
		require.NotRegexp(t, "secret|hidden", notes[0])
	}
	r := New(Config{}).environment("shop/production")
	for range 100 {
		require.Equal(t, 503, visitWith(r, http.MethodGet, "/", nil).Code)
	}
	_, notes := recorded(t, r)
	const notesPerWindow = 10
	require.Less(t, len(notes), 3*notesPerWindow)
	require.Contains(t, notes[notesPerWindow], "further notes of the proxy are omitted")
}

func TestRequestLogRecordsRequestsAndReportsDroppedEntries(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.Header.Get("X-Request-Id")) }))
	defer service.Close()
	p, r := shopBehind(t, service.Listener.Addr().String(), nil)
	require.NoError(t, p.host.Apply(stateTrusting("private")))
	id := visitWith(r, http.MethodGet, "http://shop.test/orders/%22?token=hidden", http.Header{"X-Forwarded-For": {"192.0.2.9, 198.51.100.7, 10.0.0.1"}}).Body.String()
	visitWith(r, http.MethodGet, "/assets/new.js", http.Header{"X-Request-Id": {"\x1b[2J\"\\"}})
	requests, _ := recorded(t, r)
	require.Len(t, id, 24)
	require.Equal(t, model.Request{
		Time: requests[0].Time, Host: "shop.test", Method: "GET", Path: "/orders/%22", Status: 200, Bytes: 24, Millis: requests[0].Millis,
		Client: "198.51.100.7", Version: "1.4", ID: id,
	}, requests[0])
	require.Equal(t, []string{"10.0.0.2", "%1B[2J%22%5C"}, []string{requests[1].Client, requests[1].ID})

	t.Log("nobody takes the lines, and no request waits")
	long := "/assets/new.js/" + strings.Repeat("x", 2000)
	_, r = shopBehind(t, "", nil)
	for range 2 * routes.MaxBacklog / len(long) {
		require.Equal(t, 404, visitWith(r, http.MethodGet, long, nil).Code)
	}
	_, notes := recorded(t, r)
	require.Contains(t, notes[0], "requests are missing in the request log")

	_, r = shopBehind(t, service.Listener.Addr().String(), func(e *routes.Entry) { e.Settings.RequestLog = new(false) })
	require.Empty(t, visitWith(r, http.MethodGet, "/orders", nil).Body.String())
	require.Empty(t, r.journal.TakeRecords(""))
}

func TestProxyLosesNoPOSTWhenTheBackendClosesAConnection(t *testing.T) {
	_, r := shopBehind(t, rawProcess(t, "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok", true), nil)
	var notes []string
	// Send at least ten requests, because the test needs a backend connection to be reused, and that does not happen on every request.
	for i := 0; i < 10 || notes == nil; i++ {
		require.Less(t, i, 10_000)
		require.Equal(t, 200, visitWith(r, []string{"POST", "POST", "GET"}[i%3], "/orders", nil).Code)
		_, more := recorded(t, r)
		notes = append(notes, more...)
	}
	require.Equal(t, []string{"the process closes its connections without sending Connection: close; from now on each request gets a new one"}, notes)
}

func TestProxyReusesConnectionsForPOSTOnlyIfKeepAliveWorks(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { _, _ = io.WriteString(w, r.RemoteAddr) }))
	defer service.Close()
	for name, c := range map[string]struct {
		keepAlive *bool
		methods   []string
		reused    bool
	}{
		"only POSTs":  {nil, []string{"POST"}, false},
		"after GETs":  {nil, []string{"GET", "POST"}, true},
		"told to":     {new(true), []string{"POST"}, true},
		"told not to": {new(false), []string{"GET", "POST"}, false},
	} {
		_, r := shopBehind(t, service.Listener.Addr().String(), func(e *routes.Entry) { e.Settings.KeepAlive = c.keepAlive })
		posted := map[string]bool{}
		for i := range 40 {
			if method := c.methods[i%len(c.methods)]; method == "GET" {
				visitWith(r, method, "/orders", nil)
			} else {
				posted[visitWith(r, method, "/orders", nil).Body.String()] = true
			}
		}
		require.Equal(t, c.reused, len(posted) < 15, name)
	}
}

func TestNoContentResponseHasNoContentLength(t *testing.T) {
	_, r := shopBehind(t, rawProcess(t, "HTTP/1.1 204 No Content\r\nContent-Length: 2\r\n\r\n{}", false), nil)
	w := visitWith(r, http.MethodDelete, "/orders/7", nil)
	require.Equal(t, 204, w.Code)
	require.Empty(t, w.Header().Values("Content-Length"))
}

func TestSinglePageApplicationServesItsIndexOnlyForUnknownPages(t *testing.T) {
	_, r := shopBehind(t, "", func(e *routes.Entry) { e.Settings.SinglePage = true })
	for _, c := range []struct{ path, accept, want string }{
		{"/orders/7", "text/html,*/*", "shop/2/public/index.html"},
		{"/users/a.b@shop.test", "text/html", "shop/2/public/index.html"},
		{"/docs/", "text/html", "shop/2/public/docs/index.html"},
		{"/assets/gone.js", "*/*", "Not Found\n"},
		{"/gone.js", "text/html", "Not Found\n"},
		{"/api/orders", "application/json", "Not Found\n"},
		{"/.env", "text/html", "Not Found\n"},
	} {
		require.Equal(t, c.want, visitWith(r, http.MethodGet, c.path, http.Header{"Accept": {c.accept}}).Body.String(), c.path)
	}
}

func TestCacheControlSettingDoesNotApplyToHTMLPagesOrMissingFiles(t *testing.T) {
	_, r := shopBehind(t, "", func(e *routes.Entry) { e.Settings.SinglePage, e.Settings.CacheControl = true, "max-age=60" })
	for path, want := range map[string]string{"/assets/new.js": "max-age=60", "/docs/": "no-cache", "/orders/7": "no-cache", "/assets/gone.js": ""} {
		require.Equal(t, want, visitWith(r, http.MethodGet, path, http.Header{"Accept": {"text/html"}}).Header().Get("Cache-Control"), path)
	}
}

func TestSecondaryDomainsRedirectToTheMainDomain(t *testing.T) {
	for _, c := range []struct{ to, method, url, want string }{
		{"shop.test", "GET", "http://www.shop.test:8080/a%2Fb?from=mail", "301 http://shop.test:8080/a%2Fb?from=mail"},
		{"shop.test", "POST", "http://www.shop.test/orders", "308 http://shop.test/orders"},
		{"shop.test", "GET", "http://shop.test/", "200 "},
		{"removed.test", "GET", "http://www.shop.test/", "200 "},
	} {
		h, _ := shopBehind(t, "", func(e *routes.Entry) {
			e.RedirectTo, e.Domains = c.to, []wire.Domain{{Name: "shop.test", TLS: model.TLSNone}, {Name: "www.shop.test", TLS: model.TLSNone}}
		})
		w := visitWith(h.Handler(routes.HTTPPort), c.method, c.url, nil)
		require.Equal(t, c.want, w.Result().Status[:4]+w.Header().Get("Location"))
	}
}
