// These tests cover the retries of a download, in virtual time.

package transfer

import (
	"context"
	"crypto/sha256"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/opencontainers/go-digest"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wiretest"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func TestDownloadRetriesOnlyTemporaryFailures(t *testing.T) {
	type try []wire.Frame // what the daemon sends before it closes the stream
	ready, end := wire.Frame{Ready: &wire.Ready{}}, wire.Frame{End: &wire.End{}}
	data := func(text string) wire.Frame { return wire.Frame{Data: []byte(text)} }
	refuse := func(reason string, retry bool) try {
		return try{{Refused: &wire.Refused{Reason: reason, Retry: retry}}}
	}
	whole := try{ready, data("la"), data("yer"), end}
	for name, c := range map[string]struct {
		tries     []try // the response to each download attempt; the last one repeats
		delay     time.Duration
		failure   string
		temporary bool
	}{
		"at once":                  {tries: []try{whole}},
		"two daemons are lost":     {tries: []try{{ready, data("lay")}, {ready, data("l")}, whole}},
		"the store returns":        {tries: []try{refuse("away", true), whole}},
		"the store is always slow": {tries: []try{whole}, delay: time.Minute},
		"the store stays away":     {tries: []try{refuse("away", true)}, failure: "away", temporary: true},
		"the blob is denied":       {tries: []try{refuse("denied", false), whole}, failure: "denied"},
		"the blob is too large":    {tries: []try{{{Ready: &wire.Ready{Size: MaxBytes + 1}}}}, failure: "bytes; the limit is"},
		"an earlier try was wrong": {tries: []try{{ready, data("xx")}, whole}, failure: "expected digest"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var tries atomic.Int64
				streams := NewStreams(wiretest.Daemon(func(ctx context.Context, _ wire.Transfer, s wire.TransferStream) {
					for _, frame := range c.tries[min(int(tries.Add(1)), len(c.tries))-1] {
						_ = backoff.Sleep(ctx, c.delay)
						_ = s.Send(ctx, frame)
					}
				}).Await)
				var note string
				client := Client{Streams: streams, Timeout: 10 * time.Minute, SetNote: func(n string) { note = n }, Logger: slog.Default()}
				var got strings.Builder
				err := client.Get(t.Context(), digest.FromString("layer"), &got)
				require.Empty(t, note)
				require.Empty(t, streams.tokens, "every stream is closed")
				require.Equal(t, c.temporary, IsTemporary(err))
				if c.failure != "" {
					require.ErrorContains(t, err, c.failure)
					return
				}
				require.NoError(t, err)
				require.Equal(t, "layer", got.String())
			})
		})
	}
}

func TestBrokenDownloadContinuesWhereItStopped(t *testing.T) {
	const blob = "abcdef"
	for name, c := range map[string]struct {
		firstPart string
		skips     bool // the daemon supports Fetch.Offset
		offsets   []int64
	}{
		"this release":         {"abc", true, []int64{0, 3}},
		"an earlier daemon":    {"abc", false, []int64{0, 3}},
		"a damaged first part": {"xyz", true, []int64{0, 3, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var offsets []int64
				streams := NewStreams(wiretest.Daemon(func(ctx context.Context, request wire.Transfer, s wire.TransferStream) {
					offsets = append(offsets, request.Fetch.Offset)
					var ready wire.Ready
					if c.skips {
						ready.Offset = request.Fetch.Offset
					}
					frames := []wire.Frame{{Ready: &ready}, {Data: []byte(blob[ready.Offset:])}, {End: &wire.End{}}}
					if len(offsets) == 1 {
						frames = []wire.Frame{{Ready: &ready}, {Data: []byte(c.firstPart)}}
					}
					for _, frame := range frames {
						_ = s.Send(ctx, frame)
					}
				}).Await)
				client := Client{Streams: streams, Timeout: time.Minute, SetNote: func(string) {}, Logger: slog.Default()}
				file := filepath.Join(t.TempDir(), "input")
				require.NoError(t, client.Fetch(t.Context(), "an input", sha256.Sum256([]byte(blob)), file))
				got, err := os.ReadFile(file)
				require.NoError(t, err)
				require.Equal(t, blob, string(got))
				require.Equal(t, c.offsets, offsets)
			})
		})
	}
}
