// This file tests reading and following a host's log as a stream, on simulated hosts.

package services

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	apiclient "github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

type countingTransport struct {
	http.RoundTripper
	requests atomic.Int64
}

func (c *countingTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	return c.RoundTripper.RoundTrip(r)
}

func TestLongLogIsOneResponseThatGoesOnWithNewLines(t *testing.T) {
	inWorld(t, 1, func(t *testing.T, w *world) {
		const service = "run: [serve]\nhealth: {steady: 500ms}\ntasks: {say: [true]}"
		h := w.Hosts[0]
		w.startDatabase(service)
		h.Stop()
		var want []string
		var log strings.Builder
		for n := range 30_000 { // These fill several pages of a transfer.
			want = append(want, fmt.Sprintf("line %0100d", n))
			log.WriteString(time.Now().UTC().Format(model.LogTime) + " 1 say\t" + want[n] + "\n")
		}
		require.NoError(t, os.WriteFile(environmentDir(h, "output.log"), []byte(log.String()), 0o600))
		h.StartKeeper()
		h.StartLink()
		w.awaitPresent(3)
		w.servedBy(h)

		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		transport := &countingTransport{RoundTripper: w.via.Client().Transport}
		api, err := apiclient.NewWithTransport([]string{"http://localhost"}, transport)
		require.NoError(t, err)
		search := apiclient.LogSearch{Environment: production, Query: model.LogQuery{Process: "say"}}
		readers, _, err := api.LogReaders(ctx, search)
		require.NoError(t, err)
		require.Len(t, readers, 1)
		readers[0].Stream(ctx, true)
		var got []string
		require.NoError(t, apiclient.MergeLogs(ctx, readers, func(h model.HostLog) { t.Error(h.Error, h.Note) },
			func(l model.LogLine) error { got = append(got, l.Text); return nil }))
		require.Equal(t, want, got)

		next := func() model.HostLog {
			page, err := readers[0].Next(ctx)
			require.NoError(t, err)
			return page
		}
		for began := time.Now(); time.Since(began) < 30*time.Second; {
			require.Empty(t, next().Text)
		}
		readsNewLine := func() {
			w.runTask("say", model.CommandSucceeded)
			var lines []model.LogLine
			w.Await("the new line comes", func() bool { lines = next().Lines(); return len(lines) > 0 })
			require.Len(t, lines, 1)
			require.Contains(t, lines[0].Text, "started")
		}
		readsNewLine()
		require.EqualValues(t, 2, transport.requests.Load(), "one lists the hosts")

		t.Log("the reader reports an absent host, and goes on where it was")
		h.KillLink()
		w.Await("the host is missed", func() bool { return next().Error != "" })
		h.StartLink()
		w.awaitPresent(3)
		readsNewLine()

		t.Log("a new host ends the wait for one")
		joined := make(chan string, 1)
		go api.AwaitLogHost(ctx, production, func(host string) bool {
			if host != h.Name {
				joined <- host
			}
			return host != h.Name
		})
		w.giveLabel(w.Hosts[1])
		require.Equal(t, w.Hosts[1].Name, <-joined)
	})
}
