// This file tests that the encoding of requests to hosts stays compatible with earlier Forgeyard versions.

package gateway

import (
	"encoding/json"
	"testing"

	"github.com/fxamacker/cbor/v2"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// releasedRequest is a copy of the previous release's type hostRequest.
type releasedRequest struct {
	Host, Environment string
	Lines             int
	Secrets           []string            `cbor:",omitempty"`
	After             string              `cbor:",omitempty"`
	Stream            *wire.StreamRequest `cbor:",omitempty"`
	Query             *model.LogQuery     `cbor:",omitempty"`
}

func TestEncodingOfRequestsToHostsStaysBackwardCompatible(t *testing.T) {
	query, stream := &model.LogQuery{Grep: "x"}, wire.StreamRequest{Command: "c", After: 3}
	for _, c := range []struct {
		request  wire.Request
		toDaemon releasedRequest
		toHost   string
	}{
		{wire.LogRequest{}, releasedRequest{}, `"lines":0`},
		{wire.LogRequest{Lines: 5, After: "a", Query: query}, releasedRequest{Lines: 5, After: "a", Query: query},
			`"lines":5,"after":"a","query":{"grep":"x"}`},
		{wire.SecretCheck{Names: []string{"KEY"}}, releasedRequest{Secrets: []string{"KEY"}}, `"lines":0,"secrets":["KEY"]`},
		{stream, releasedRequest{Stream: &stream}, `"lines":0,"stream":{"command":"c","after":3}`},
	} {
		c.toDaemon.Host, c.toDaemon.Environment = "web-1", "shop/live"
		released, err := cbor.Marshal(c.toDaemon)
		require.NoError(t, err)
		sent, err := cbor.Marshal(hostRequest{"web-1", c.request.Encode("shop/live")})
		require.NoError(t, err)
		require.Equal(t, released, sent)

		var forwarded hostRequest
		require.NoError(t, cbor.Unmarshal(released, &forwarded))
		frame, err := json.Marshal(wire.ToHost{Question: &wire.Question{ID: 7, EncodedRequest: forwarded.EncodedRequest}})
		require.NoError(t, err)
		require.Equal(t, `{"logs":{"id":7,"environment":"shop/live",`+c.toHost+`}}`, string(frame))

		var received wire.ToHost
		require.NoError(t, json.Unmarshal(frame, &received))
		require.Equal(t, c.request, received.Question.Decode())
	}
	frame, err := json.Marshal(wire.FromHost{Answer: &wire.Answer{ID: 7, Text: "line"}})
	require.NoError(t, err)
	require.Equal(t, `{"logs":{"id":7,"text":"line"}}`, string(frame))
}
