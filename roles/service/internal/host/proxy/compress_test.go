// This file tests which responses are compressed, and that ETags, ranges and streams stay correct.

package proxy

import (
	"bufio"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
)

var longText = strings.Repeat("a line of a long page\n", 5000)

// compressing starts a proxy with compression enabled in front of the given handler. It returns a
// function that sends the proxy a request, with headers given as name-value pairs.
func compressing(t *testing.T, process http.HandlerFunc) func(method, path string, headers ...string) *http.Response {
	backend := httptest.NewServer(process)
	t.Cleanup(backend.Close)
	h, r := shopBehind(t, backend.Listener.Addr().String(), func(e *routes.Entry) { e.Settings.Compress = true })
	require.NoError(t, h.cfg.Files.WriteFile("shop/2/assets/long.js", []byte(longText), 0o644))
	front := httptest.NewServer(r)
	t.Cleanup(front.Close)
	client := &http.Client{Transport: &http.Transport{DisableCompression: true, DisableKeepAlives: true}, Timeout: time.Minute}
	return func(method, path string, headers ...string) *http.Response {
		req, err := http.NewRequest(method, front.URL+path, nil)
		require.NoError(t, err)
		for i := 0; i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}
		res, err := client.Do(req)
		require.NoError(t, err)
		t.Cleanup(func() { _ = res.Body.Close() })
		return res
	}
}

func decoded(t *testing.T, res *http.Response) io.Reader {
	switch res.Header.Get("Content-Encoding") {
	case "gzip":
		r, err := gzip.NewReader(res.Body)
		require.NoError(t, err)
		return r
	case "zstd":
		r, err := zstd.NewReader(res.Body, zstd.WithDecoderConcurrency(1))
		require.NoError(t, err)
		t.Cleanup(r.Close)
		return r
	}
	return res.Body
}

func decodedText(t *testing.T, res *http.Response) string {
	text, err := io.ReadAll(decoded(t, res))
	require.NoError(t, err)
	return string(text)
}

func TestCompressionKeepsETagsAndRangeRequestsCorrect(t *testing.T) {
	ask := compressing(t, func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("ETag", `"v1"`)
		http.ServeContent(w, req, "page.html", time.Time{}, strings.NewReader(longText))
	})
	for _, path := range []string{"/page", "/assets/long.js"} {
		plain := ask("GET", path)
		require.Equal(t, int64(len(longText)), plain.ContentLength)
		require.Equal(t, "Accept-Encoding", plain.Header.Get("Vary"))
		require.Equal(t, longText, decodedText(t, plain))
		for _, name := range []string{"gzip", "zstd"} {
			res := ask("GET", path, "Accept-Encoding", name)
			tag := res.Header.Get("ETag")
			require.Equal(t, name, res.Header.Get("Content-Encoding"))
			require.Equal(t, longText, decodedText(t, res))
			require.True(t, strings.HasPrefix(tag, `W/"`), tag)
			require.Empty(t, res.Header.Get("Accept-Ranges"))

			head := ask("HEAD", path, "Accept-Encoding", name)
			for _, header := range []string{"ETag", "Vary", "Content-Encoding", "Content-Type"} {
				require.Equal(t, res.Header.Values(header), head.Header.Values(header), header)
			}
			require.Empty(t, head.Header.Get("Content-Length"))

			for _, cached := range []string{tag, plain.Header.Get("ETag")} {
				again := ask("GET", path, "Accept-Encoding", name, "If-None-Match", `"other", `+cached)
				require.Equal(t, http.StatusNotModified, again.StatusCode)
				require.Equal(t, cached, again.Header.Get("ETag"))
				require.Equal(t, "Accept-Encoding", again.Header.Get("Vary"))
			}
			require.Equal(t, longText, decodedText(t, ask("GET", path, "Accept-Encoding", name, "If-Match", tag)))

			part := ask("GET", path, "Accept-Encoding", name, "Range", "bytes=2-4999")
			require.Equal(t, http.StatusPartialContent, part.StatusCode)
			require.Empty(t, part.Header.Get("Content-Encoding"))
			require.Equal(t, longText[2:5000], decodedText(t, part))
			resumed := ask("GET", path, "Accept-Encoding", name, "Range", "bytes=100-", "If-Range", tag)
			require.Equal(t, longText, decodedText(t, resumed), "plain bytes must not be appended to a compressed download")
		}
	}
}

func TestResponseIsNotCompressedIfItsTypeSizeOrHeadersRuleItOut(t *testing.T) {
	cases := []http.Header{
		{"Content-Type": {"image/png"}}, {"Content-Type": {"application/grpc+json"}}, {"Content-Type": nil}, {"Content-Encoding": {"br"}},
		{"Cache-Control": {"no-cache, No-Transform"}}, {"X-Accel-Buffering": {"no"}}, {"Content-Digest": {"sha-256=:x:"}}, {"Content-Length": {"900"}},
		{"Digest": {"sha-256=x"}},
	}
	ask := compressing(t, func(w http.ResponseWriter, req *http.Request) {
		i, _ := strconv.Atoi(req.URL.RawQuery)
		w.Header().Set("Content-Type", "text/html")
		maps.Copy(w.Header(), cases[i])
		w.(http.Flusher).Flush()
		_, _ = io.WriteString(w, longText[:900])
	})
	for i, header := range cases {
		res := ask("GET", "/page?"+strconv.Itoa(i), "Accept-Encoding", "gzip, zstd")
		require.Equal(t, header.Get("Content-Encoding"), res.Header.Get("Content-Encoding"), header)
		require.Equal(t, longText[:900], decodedText(t, res), header)
	}
}

func TestCompressionDoesNotDelayStreamedResponses(t *testing.T) {
	next := make(chan string)
	ask := compressing(t, func(w http.ResponseWriter, req *http.Request) {
		w.Header().Set("Content-Type", req.Header.Get("Accept"))
		for w.(http.Flusher).Flush(); ; w.(http.Flusher).Flush() {
			line := <-next
			if line == "" {
				panic(http.ErrAbortHandler)
			}
			_, _ = io.WriteString(w, line)
		}
	})
	for _, c := range []struct{ kind, accepted, want string }{{"text/event-stream", "gzip, zstd", ""}, {"text/html", "gzip", "gzip"}, {"text/html", "zstd", "zstd"}} {
		res := ask("GET", "/events", "Accept", c.kind, "Accept-Encoding", c.accepted) // the header arrives before any event exists
		require.Equal(t, c.want, res.Header.Get("Content-Encoding"))
		next <- "data: 1\n"
		lines := bufio.NewReader(decoded(t, res))
		for _, want := range []string{"data: 1\n", "data: 2\n"} {
			line, err := lines.ReadString('\n')
			require.NoError(t, err)
			require.Equal(t, want, line)
			next <- map[string]string{"data: 1\n": "data: 2\n"}[line]
		}
		_, err := io.ReadAll(lines)
		require.Error(t, err, "an answer that breaks off must not look complete")
	}
}

// headerHook is a ResponseWriter that calls a function after the header is written and before the body is.
type headerHook struct {
	http.ResponseWriter
	call func()
}

func (h headerHook) WriteHeader(status int) {
	h.ResponseWriter.WriteHeader(status)
	h.call()
}

func TestCompressedResponseIsAbortedIfItsFileShrinks(t *testing.T) {
	h, r := shopBehind(t, "127.0.0.1:1", func(e *routes.Entry) { e.Settings.Compress = true })
	write := func(text string) {
		require.NoError(t, h.cfg.Files.WriteFile("shop/2/assets/long.js", []byte(text), 0o644))
	}
	write(longText)
	req := httptest.NewRequest(http.MethodGet, "/assets/long.js", nil)
	req.Header.Set("Accept-Encoding", "gzip")
	w := headerHook{httptest.NewRecorder(), func() { write(longText[:2000]) }}
	require.PanicsWithValue(t, http.ErrAbortHandler, func() { r.ServeHTTP(w, req) })
}
