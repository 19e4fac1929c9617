// This file fuzzes query parameters and headers.

package runapi

import (
	"encoding/base64"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func FuzzFilter(f *testing.F) {
	const id = "01M8M7W1DW74Q8ZFNF70DAVE21"
	for name, q := range map[string]string{
		"page": "limit=20&after=" + id, "nothing": "", "lower case": "after=" + strings.ToLower(id), "all": "limit=200&state=failed&queue=q&after=" + id, "limit 0": "limit=0", "a sign": "limit=%2b5",
		"twice": "limit=1&limit=2", "NUL": "queue=%00", "not UTF-8": "after=%ff&queue=%ff", "unknown state": "state=odd", "semicolons": "limit=1;after=x", "a number too large": "limit=99999999999999999999",
	} {
		corpus.Add(f, name, q)
	}
	f.Fuzz(func(t *testing.T, query string) {
		got, err := filterOf(&http.Request{URL: &url.URL{Path: "/v1/runs", RawQuery: query}})
		if err != nil {
			status, _ := access.Explain(err)
			require.Equal(t, http.StatusBadRequest, status)
			return
		}
		require.True(t, got.Limit >= 0 && got.Limit <= MaxList)
		require.True(t, got.Queue == "" || model.IsPlain(got.Queue, model.MaxQueue))
		require.Contains(t, []model.RunState{"", model.RunRunning, model.RunSucceeded, model.RunFailed, model.RunCancelled}, got.State)
		// Pages are ordered by the IDs' text, so a lower-case ID would select the wrong page.
		require.Equal(t, strings.ToUpper(got.After), got.After)
		for _, c := range []byte(got.After) {
			require.True(t, c >= '0' && c <= 'Z')
		}
		for _, text := range []string{url.Values{"o": {query}}.Get("o"), query} {
			if n, err := number(text, "offset", 100); err == nil {
				require.True(t, n >= 0 && n <= 100)
			}
		}
	})
}

func FuzzContentDigest(f *testing.F) {
	d := artifactmodel.DigestOf([]byte("x"))
	b64 := base64.StdEncoding.EncodeToString(d.Bytes())
	for name, s := range map[string]string{
		"sha-256": "sha-256=:" + b64 + ":", "among others": "md5=:AA==:, sha-256=:" + b64 + ":", "another only": "sha-512=:AA==:", "nothing": "", "short": "sha-256=:AA==:", "not base64": "sha-256=:%%:",
		"no end": "sha-256=:" + b64, "URL form": "sha-256=:" + base64.URLEncoding.EncodeToString(d.Bytes()) + ":", "two": "sha-256=:" + b64 + ":,sha-256=:AA==:", "commas": ",,,",
	} {
		corpus.Add(f, name, s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		got, err := contentDigest(s)
		if err != nil {
			status, _ := access.Explain(err)
			require.Equal(t, http.StatusBadRequest, status)
			require.True(t, got.IsZero())
			return
		}
		if !got.IsZero() {
			back, err := contentDigest("sha-256=:" + base64.StdEncoding.EncodeToString(got.Bytes()) + ":")
			require.NoError(t, err)
			require.Equal(t, got, back)
		}
	})
}
