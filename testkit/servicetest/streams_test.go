// What a certificate may do on a host's stream.

package servicetest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// fetch asks for a file under a certificate, and returns all frames of the answer.
func (w *world) fetch(kind pki.Kind, name, environment string, digest fmt.Stringer) (answer string, err error) {
	identity := w.Identity(kind, name)
	endpoint, err := transport.Listen(transport.Config{
		Conn: w.Net.Listen("10.9.0.1:7444"), Identity: identity, Now: time.Now,
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: identity.Subject().Cluster, ID: name, ProtocolMin: 1, ProtocolMax: 1}
		},
	})
	require.NoError(w.t, err)
	defer endpoint.Close()
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
	defer cancel()
	stream, _, err := endpoint.OpenStreamAddr(ctx, w.Nodes[0].AgentAddress(), transport.FamilyHost)
	if err != nil {
		return "", err
	}
	defer stream.Close()
	err = stream.WriteFrame(ctx, fmt.Appendf(nil, `{"fetch": {"environment": %q, "digest": %q}}`, environment, digest))
	for frame := []byte(nil); err == nil; answer += string(frame) {
		frame, err = stream.ReadFrame(ctx)
	}
	return answer, err
}

func TestOnlyAHostFetchesAndOnlyItsOwnReleases(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		own, err := w.api().Release(t.Context(), "shop", "2.0.0", good)
		require.NoError(t, err)
		other, err := w.api().Release(t.Context(), "shop", "3.0.0", good)
		require.NoError(t, err)
		w.ends(w.request(model.Deploy, model.RolloutRequest{Version: "2.0.0"}), model.Live)
		w.Hosts[0].Stop()

		answer, _ := w.fetch(pki.KindHost, "web1", production, own.Digest)
		require.Contains(t, answer, good)
		answer, _ = w.fetch(pki.KindHost, "web1", production, other.Digest)
		require.JSONEq(t, `{"error": "no order of this host names that file"}`, answer)
		answer, _ = w.fetch(pki.KindHost, "web9", production, own.Digest)
		require.JSONEq(t, `{"error": "no order of this host names that file"}`, answer)
		answer, err = w.fetch(pki.KindAgent, "web1", production, own.Digest)
		require.Empty(t, answer)
		require.ErrorIs(t, err, &transport.Error{Code: transport.CodeWrongFamily}) // TestFamilySeparation has a client that skips its own check
	})
}
