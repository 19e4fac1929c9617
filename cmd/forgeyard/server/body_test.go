// This file tests that the configured body limit applies, whether it is below or above the default.

package server

import (
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
)

// On both listeners, a body of exactly the limit is accepted. Any further byte is rejected with an error that states
// the limit.
func TestBodyBeyondTheLimitIsRejected(t *testing.T) {
	read := func(w http.ResponseWriter, r *http.Request) {
		var v string
		if err := access.ReadJSON(w, r, &v); err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, len(v))
	}
	for name, c := range map[string]struct {
		configured int64
		limit      int
		says       string
	}{
		"none":  {0, access.MaxBody, "larger than 1048576 bytes"},
		"small": {1 << 10, 1 << 10, "larger than 1024 bytes"},
		"large": {5 << 20, 5 << 20, "larger than 5242880 bytes"},
	} {
		t.Run(name, func(t *testing.T) {
			_, base, admin := serve(t, Config{MaxBody: c.configured, Routes: []access.Route{route("POST", "/x", read)}})
			for client, url := range map[*http.Client]string{http.DefaultClient: base + "/x", admin: "http://admin/x"} {
				for body, want := range map[string]int{
					`"` + strings.Repeat("a", c.limit-2) + `"`:   http.StatusOK,
					`"` + strings.Repeat("a", c.limit-1) + `"`:   http.StatusRequestEntityTooLarge,
					`"a"` + strings.Repeat(" ", c.limit-3):       http.StatusOK,
					`"a"` + strings.Repeat(" ", c.limit-2):       http.StatusRequestEntityTooLarge,
					`"a"` + strings.Repeat(" ", c.limit-4) + "b": http.StatusBadRequest,
				} {
					resp, text := send(t, client, "POST", url, func(r *http.Request) {
						r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
					})
					require.Equal(t, want, resp.StatusCode, "%d bytes: %s", len(body), text)
					if want == http.StatusRequestEntityTooLarge {
						p := problem(t, text)
						require.Equal(t, "FY-API-003", p.Code)
						require.Contains(t, p.Message, c.says)
					}
				}
			}
		})
	}
}

// Invalid Unicode, which a decoder would silently replace, is rejected anywhere in a body. Similar valid text is
// accepted.
func TestBodyMustBeValidUnicode(t *testing.T) {
	var got []string
	read := func(w http.ResponseWriter, r *http.Request) {
		got = nil
		if err := access.ReadJSON(w, r, &got); err != nil {
			access.WriteError(w, err)
			return
		}
		access.WriteJSON(w, http.StatusOK, len(got))
	}
	_, base, _ := serve(t, Config{Routes: []access.Route{route("POST", "/x", read)}})
	for body, want := range map[string]string{
		"[\"rm\",\"\xff\"]": "", "[\"\xed\xa0\x80\"]": "", `["\ud800"]`: "", `["\udc00\ud800"]`: "", `["\ud83d\u0041"]`: "", `["\\\ud83d"]`: "",
		`["\ud83d\ude80"]`: "\U0001f680", `["\\ud800"]`: `\ud800`, `["\n\u00e9\ufffd"]`: "\n\u00e9\ufffd", "[\"\ufffd\"]": "\ufffd",
	} {
		resp, text := send(t, http.DefaultClient, "POST", base+"/x", func(r *http.Request) {
			r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		})
		if want == "" {
			require.Equal(t, http.StatusBadRequest, resp.StatusCode, "%q: %s", body, text)
			require.Equal(t, "FY-API-001", problem(t, text).Code)
			continue
		}
		require.Equal(t, http.StatusOK, resp.StatusCode, "%q: %s", body, text)
		require.Equal(t, []string{want}, got)
	}
}

// A body with a repeated key is refused, because a decoder would merge the values and so turn two commands into one.
func TestJSONBodyWithADuplicateKeyIsRefused(t *testing.T) {
	type job struct {
		Name  string            `json:"name"`
		Env   map[string]string `json:"env"`
		Needs []*job            `json:"needs,omitempty"`
	}
	read := func(w http.ResponseWriter, r *http.Request) {
		var got []job
		if err := access.ReadJSON(w, r, &got); err != nil {
			access.WriteError(w, err)
		}
	}
	_, base, _ := serve(t, Config{Routes: []access.Route{route("POST", "/x", read)}})
	for body, want := range map[string]int{
		`[{"name":"a","name":"b"}]`: http.StatusBadRequest, `[{"name":"a","env":{"A":"1","A":"2"}}]`: http.StatusBadRequest,
		`[{"name":"a","Name":"b"}]`: http.StatusBadRequest, `[{"needs":[{"name":"a"}],"needſ":[{}]}]`: http.StatusBadRequest,
		`[{"NEEDS":[{"env":{},"Env":{}}]}]`: http.StatusBadRequest, `[{"Needs":[{"ENV":{"A":"1","a":"2"}}]}]`: http.StatusOK,
		`[{"name":"a"},{"name":"b","env":{"A":"1","a":"name"}}]`: http.StatusOK,
	} {
		resp, text := send(t, http.DefaultClient, "POST", base+"/x", func(r *http.Request) {
			r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		})
		require.Equal(t, want, resp.StatusCode, "%s: %s", body, text)
	}
}

// A null list element is refused, because a decoder would turn it into an empty argument. A null field counts as absent.
func TestJSONBodyWithANullListElementIsRefused(t *testing.T) {
	read := func(w http.ResponseWriter, r *http.Request) {
		var got []struct {
			Argv []string
			Env  map[string]string
		}
		if err := access.ReadJSON(w, r, &got); err != nil {
			access.WriteError(w, err)
		}
	}
	_, base, _ := serve(t, Config{Routes: []access.Route{route("POST", "/x", read)}})
	for body, says := range map[string]string{
		`[{"argv":["rm",null]}]`: `"Argv" contains null`, `[{"env":{"DIR":null}}]`: `"Env" contains null`, `[null]`: "contains null",
		`[{"argv":null,"env":null}]`: "", `[{"argv":["","null"]}]`: "",
		`[{"env":{"":"1","":"2"}}]`: "twice",
	} {
		resp, text := send(t, http.DefaultClient, "POST", base+"/x", func(r *http.Request) {
			r.Body, r.ContentLength = io.NopCloser(strings.NewReader(body)), int64(len(body))
		})
		if says == "" {
			require.Equal(t, http.StatusOK, resp.StatusCode, "%s: %s", body, text)
			continue
		}
		require.Equal(t, http.StatusBadRequest, resp.StatusCode, "%s: %s", body, text)
		require.Contains(t, problem(t, text).Message, says)
	}
}
