// This file tests which requests each kind of certificate may make on the streams between hosts and daemons.

package services

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// open connects as a host with the given certificate, opens a stream and sends its first frame. The caller must call the returned cleanup function.
func (w *world) open(ctx context.Context, kind pki.Kind, name, opening string) (stream *transport.Stream, end func(), err error) {
	identity := w.Identity(kind, name)
	endpoint, err := transport.Listen(transport.Config{
		Conn: w.Net.Listen("10.9.0.1:7444"), Identity: identity, Now: time.Now,
		Hello: func() transport.Hello {
			return transport.Hello{Cluster: identity.Subject().Cluster, ID: name, ProtocolMin: 1, ProtocolMax: 1}
		},
	})
	require.NoError(w.t, err)
	end = func() { _ = endpoint.Close() }
	if stream, _, err = endpoint.OpenStreamAddr(ctx, w.Nodes[0].AgentAddress(), transport.FamilyHost); err != nil {
		return nil, end, err
	}
	return stream, func() { stream.Close(); _ = endpoint.Close() }, stream.WriteFrame(ctx, []byte(opening))
}

// fetch requests a file, authenticating with a certificate of the given kind and name. It returns all frames of the response.
func (w *world) fetch(kind pki.Kind, name, environment string, digest fmt.Stringer) (answer string, err error) {
	ctx, cancel := context.WithTimeout(w.t.Context(), 5*time.Second)
	defer cancel()
	stream, end, err := w.open(ctx, kind, name, fmt.Sprintf(`{"fetch": {"environment": %q, "digest": %q}}`, environment, digest))
	defer end()
	for frame := []byte(nil); err == nil; answer += string(frame) {
		frame, err = stream.ReadFrame(ctx)
	}
	return answer, err
}

func TestReleaseDownloadsAreLimitedToHostsThatUseThem(t *testing.T) {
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
		require.JSONEq(t, `{"error": "the requested file is not part of any revision assigned to this host"}`, answer)
		answer, _ = w.fetch(pki.KindHost, "web9", production, own.Digest)
		require.JSONEq(t, `{"error": "the requested file is not part of any revision assigned to this host"}`, answer)
		answer, err = w.fetch(pki.KindAgent, "web1", production, own.Digest)
		require.Empty(t, answer)
		// Here the client refuses the stream itself. Package transport tests that the daemon also refuses a client that skips this check.
		require.ErrorIs(t, err, &transport.Error{Code: transport.CodeWrongFamily})
	})
}

// The keeper reports no capability, and reports every environment that it has ever had.
func TestDaemonIgnoresAnOldKeepersReportsOnOtherEnvironments(t *testing.T) {
	sample.Long(t)
	inWorld(t, 1, func(t *testing.T, w *world) {
		w.deploy()
		live := w.try("switch: stop-first\n"+good, model.Live)
		stream, end, err := w.open(t.Context(), pki.KindHost, "staging1", `{"link": {"build": "2bd2da6"}}`)
		defer end()
		require.NoError(t, err)
		say := func(format string, args ...any) {
			require.NoError(t, stream.WriteFrame(t.Context(), fmt.Appendf(nil, format, args...)))
		}
		say(`{"keeper_error": ""}`)
		for i := range 300 {
			say(`{"report": {"environment": "shop/e%d", "left": true}}`, i)
		}
		say(`{"report": {"environment": %q, "decision": %q, "number": 99, "holds": true, "rejected": "it died"}}`, production, live.ID)
		w.Await("the report is stored, and only that", func() bool { return w.count(`SELECT count(*) FROM forge.host_reports WHERE host = 'staging1'`) == 1 })
		<-time.After(2 * time.Second)
		w.awaitPresent(3)
		require.Equal(t, live.ID, w.environment().Live.ID)
		w.ends(w.request(model.Restart, model.RolloutRequest{}), model.Live)

		say(`{"report": {"environment": %q}}`, production)
		w.Await("it holds no more", func() bool { return w.count(`SELECT count(*) FROM forge.host_reports WHERE report ? 'holds'`) == 0 })
		w.label("staging1", model.LabelRequest{Add: w.environment().Settings.Hosts})
		require.Contains(t, w.finds("FY-SVC-079").Summary, "staging1")
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		for frame := []byte(nil); err == nil; frame, err = stream.ReadFrame(ctx) {
			require.NotContains(t, string(frame), `"order"`, "it would run the live revision wrongly")
		}
	})
}
