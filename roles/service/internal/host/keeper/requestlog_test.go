// This file tests that secrets are masked in the request log.

package keeper

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

type fixedSecrets map[string]string

func (s fixedSecrets) Values(model.Revision) (map[string]string, error) { return s, nil }

func TestRequestLogMasksSecretsInURLPaths(t *testing.T) {
	r := recorder{masks: &process.Runner{Secrets: fixedSecrets{"TOKEN": "c2Vj/cmV0+==", "QUOTED": `say"when`}}}
	r.masks.LearnSecrets(wire.Instance{})
	for path, want := range map[string]string{
		"/hooks/c2Vj/cmV0+==":               "/hooks/***",
		"/hooks/c2Vj%2FcmV0%2B%3D%3D/a%0Ab": "/hooks/***/a%0Ab",
		"/hooks/c2Vj%2fcmV0+==":             "/hooks/***",
		`/say"when`:                         "/***",
		"/caf%C3%A9/a%2Fb":                  "/caf%C3%A9/a%2Fb",
		"/100%":                             "/100%",
	} {
		line, err := json.Marshal(model.Request{Path: path})
		require.NoError(t, err)
		var got model.Request
		require.NoError(t, json.Unmarshal(r.mask(append(line, '\n')), &got))
		require.Equal(t, want, got.Path)
	}
}
