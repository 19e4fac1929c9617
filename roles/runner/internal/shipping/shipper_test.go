// This test checks, in virtual time, when a log's spool is removed.

package shipping

import (
	"cmp"
	"context"
	"io"
	"log/slog"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/spool"
	"github.com/forgeyard/forgeyard/roles/runner/internal/transfer"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
)

type noJournal struct{ Journal }

func (noJournal) ForgetLog(string) {}

func TestAgentKeepsALogFileOnlyIfItStillNeedsUploading(t *testing.T) {
	away := &wire.Refused{Retry: true}
	for name, c := range map[string]struct {
		offset               int64 // the number of bytes that the daemon has already stored
		refusal              *wire.Refused
		storedWithCompletion bool
		stopAfter            time.Duration
		sent                 string
		stays                bool
	}{
		"a new log":                        {sent: "one two"},
		"a resumed log":                    {offset: 4, sent: "two"},
		"the completion has stored it":     {storedWithCompletion: true},
		"refused":                          {refusal: &wire.Refused{}, stopAfter: time.Minute},
		"the store stays away":             {refusal: away},
		"the agent stops during an outage": {refusal: away, stopAfter: time.Minute, stays: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var sent string
				daemon := wiretest.Daemon(func(ctx context.Context, _ wire.Transfer, s wire.TransferStream) {
					_ = s.Send(ctx, wire.Frame{Ready: &wire.Ready{Offset: c.offset}, Refused: c.refusal})
					for f, _ := s.Receive(ctx); f.Chunk != nil; f, _ = s.Receive(ctx) {
						sent += string(f.Chunk.Data)
						_ = s.Send(ctx, wire.Frame{Ack: &wire.Ack{Offset: c.offset + int64(len(sent))}})
					}
					_ = s.Send(ctx, wire.Frame{Done: &wire.Done{}})
				})
				ctx, stop := context.WithTimeout(t.Context(), cmp.Or(c.stopAfter, time.Hour))
				defer stop()
				dir := t.TempDir()
				shipper := New(ctx, Config{dir, spool.NewSpace(dir, 1<<20, 0), transfer.NewStreams(daemon.Await), noJournal{}, slog.New(slog.DiscardHandler)})
				log := shipper.NewLog("l", 0)
				_, _ = io.WriteString(log, "one two")
				log.End()
				require.Equal(t, 1, shipper.Pending())
				log.Carried <- c.storedWithCompletion
				shipper.Wait()
				require.Equal(t, c.sent, sent)
				_, err := os.Stat(spool.Path(dir, "l"))
				require.Equal(t, c.stays, err == nil)
			})
		})
	}
}
