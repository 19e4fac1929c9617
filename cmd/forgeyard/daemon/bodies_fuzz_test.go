// This file fuzzes the API's request bodies, except that of a run, which roles/runner fuzzes.

package daemon

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"reflect"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	documents "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	secret "github.com/forgeyard/forgeyard/roles/secret/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// bodies returns an empty value of each body type, to decode into.
func bodies() []any {
	return []any{&runs.CancelRequest{}, &runs.AgentRequest{}, &documents.AddRequest{}, &documents.PromoteRequest{}, &token.Request{}, &artifactmodel.CollectRequest{},
		&documents.MemberRequest{}, &documents.RevokeRequest{}, &documents.RotateRequest{}, &documents.TrustRequest{},
		&model.CreateRequest{}, &model.ChannelRequest{}, &model.PromoteRequest{}, &model.DeleteRequest{}, &model.PruneRequest{},
		&documents.ServiceTokenRequest{}, &documents.LoginRequest{}, &documents.LogoutRequest{}, &documents.SessionRevokeRequest{},
		&secret.SetRequest{}, &secret.RemoveRequest{}, &secret.RevertRequest{}, &secret.TrustRequest{},
		&service.RestoreRequest{}, &service.MoveRequest{}, &service.HomeRequest{},
		&service.PreviewRequest{}, &service.PreviewDeletion{}}
}

// Every body either decodes to a value that survives a round trip, or is rejected as a bad request.
func FuzzBodies(f *testing.F) {
	for name, v := range map[string]any{
		"cancel": runs.CancelRequest{Job: "vet", Reason: "too slow"}, "cancel all": runs.CancelRequest{}, "agent": runs.AgentRequest{Reason: "its disk fails"},
		"add": documents.AddRequest{Node: fsm.NodeID{15: 1}, Name: "node-d", TTL: "15m"}, "promote": documents.PromoteRequest{Node: "node-d"}, "collect": artifactmodel.CollectRequest{DryRun: true},
		"token": token.Request{KeyID: "k", Subject: "ci", Permissions: []access.Permission{access.RunSubmit, access.RunRead}, TTLSeconds: 3600},
		// In nanoseconds, this number of seconds overflows 64 bits and wraps around to a little over a minute.
		"a token of ages": token.Request{KeyID: "k", Subject: "ci", Permissions: []access.Permission{access.RunSubmit}, TTLSeconds: -9223372037},
	} {
		b, err := json.Marshal(v)
		require.NoError(f, err)
		corpus.Add(f, name, string(b))
	}
	for name, s := range map[string]string{
		"nothing": "", "null": "null", "a field too many": `{"reason":"x","force":true}`, "two documents": `{"reason":"x"}{}`, "a list": `[{"reason":"x"}]`, "not UTF-8": "{\"reason\":\"\xff\"}",
		"half a pair": `{"reason":"\ud800"}`, "NUL": `{"job":"a\u0000","reason":"\u0000"}`, "an id too short": `{"node":"01M8"}`, "a number for a text": `{"ttl":15}`, "a large number": `{"ttl_seconds":1e99}`, "a reason twice": `{"reason":"a","reason":"b"}`,
		"another case": `{"REASON":"a"}`, "nested": strings.Repeat(`{"reason":`, 2000), "cut": `{"dry_run":tr`,
	} {
		corpus.Add(f, name, s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		read := func(text string, into any) error {
			return access.ReadJSON(httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/x", strings.NewReader(text)), into)
		}
		for i, into := range bodies() {
			if err := read(s, into); err != nil {
				var fault *access.Fault
				require.ErrorAs(t, err, &fault)
				require.Equal(t, http.StatusBadRequest, fault.Status)
				continue
			}
			require.True(t, utf8.ValidString(s) && json.Valid([]byte(s)))
			again, err := json.Marshal(into)
			require.NoError(t, err)
			back := bodies()[i]
			require.NoError(t, read(string(again), back))
			// Compare the encoded forms, because an empty list and a missing one are equivalent here.
			twice, err := json.Marshal(back)
			require.NoError(t, err)
			require.Equal(t, string(again), string(twice), reflect.TypeOf(into))
			if r, ok := into.(*token.Request); ok && r.Check() == nil {
				require.True(t, r.TTLSeconds >= int64(token.MinLifetime/time.Second) && r.TTLSeconds <= int64(token.MaxLifetime/time.Second), "a token for %d s", r.TTLSeconds)
			}
		}
	})
}
