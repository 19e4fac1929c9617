// This file fuzzes run specifications in JSON and RON.

package model

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// A run specification must decode to the same value from JSON, which clients send, and from RON, which people write.
func FuzzRunSpec(f *testing.F) {
	for name, s := range map[string]string{
		"plain": `{"name":"build","jobs":[{"name":"vet","argv":["go","vet"]}]}`,
		"full": `{"name":"r","queue":"q","source":"sha256:0000000000000000000000000000000000000000000000000000000000000000","jobs":[{"name":"a","steps":[{"name":"s","argv":["x","y"]}],` +
			`"env":{"A":"b"},"labels":["b","a","a"],"outputs":[{"name":"o","path":"p/q"}],"priority":-3,"timeout":"90s","attempt_limit":4,"retries":2},{"name":"b","needs":["a"],"argv":["x"]}]}`,
		"cycle": `{"name":"r","jobs":[{"name":"a","needs":["b"],"argv":["x"]},{"name":"b","needs":["a"],"argv":["x"]}]}`, "needs itself": `{"name":"r","jobs":[{"name":"a","needs":["a"],"argv":["x"]}]}`,
		"another case": `{"NAME":"r","jobs":[{"name":"a","argv":["x"]}]}`, "null": `{"name":null,"jobs":null}`, "a name twice": `{"name":"a","name":"b","jobs":[{"name":"a","argv":["x"]}]}`,
		"half a pair": `{"name":"\ud800","jobs":[{"name":"a","argv":["\udc00x"]}]}`, "NUL": `{"name":"a\u0000","jobs":[{"name":"a","argv":["x\u0000"]}]}`, "not UTF-8": "{\"name\":\"\xff\",\"jobs\":[{\"name\":\"a\",\"argv\":[\"\xfe\"]}]}",
		"a path outside": `{"name":"r","jobs":[{"name":"a","argv":["x"],"outputs":[{"name":"..","path":"../x"}]}]}`, "a large number": `{"name":"r","jobs":[{"name":"a","argv":["x"],"priority":1e2}]}`,
		"RON": `(name: "r", jobs: [(name: "a", argv: ["x"], timeout: "1m")])`, "two documents": `{"name":"r","jobs":[]}{}`, "nested": strings.Repeat("[", 2000),
	} {
		corpus.Add(f, name, s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		var viaJSON, viaRON RunSpec
		r := httptest.NewRequest(http.MethodPost, "/v1/runs", strings.NewReader(s))
		jsonErr := access.ReadJSON(httptest.NewRecorder(), r, &viaJSON)
		v, ronErr := ron.Parse("run.ron", []byte(s))
		if ronErr == nil {
			_, ronErr = ron.Decode(v, &viaRON)
		}
		if jsonErr == nil && ronErr == nil && viaJSON.Validate() == nil && viaRON.Validate() == nil {
			require.Equal(t, viaJSON.Normalized(), viaRON.Normalized(), "one text, two meanings")
		}
		if jsonErr == nil {
			accepted(t, viaJSON)
		}
		if ronErr == nil {
			accepted(t, viaRON)
		}
	})
}

// accepted checks the properties that every valid RunSpec must have. It does nothing if s is invalid.
func accepted(t *testing.T, s RunSpec) {
	if s.Validate() != nil {
		return
	}
	n := s.Normalized()
	require.NoError(t, n.Validate())
	require.Equal(t, n, n.Normalized(), "filled in once")
	b, err := json.Marshal(n)
	require.NoError(t, err)
	var back RunSpec
	require.NoError(t, json.Unmarshal(b, &back))
	again, err := json.Marshal(back.Normalized())
	require.NoError(t, err)
	require.Equal(t, string(b), string(again))
	require.NotContains(t, string(b), `\u0000`, "PostgreSQL stores no NUL")
	for _, j := range n.Jobs {
		require.True(t, len(j.Steps) > 0 && j.Argv == nil && j.AttemptLimit > j.Retries && j.Timeout > 0, "%+v", j)
		require.NotContains(t, j.Needs, j.Name)
	}
}
