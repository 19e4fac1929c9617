// This file fuzzes the messages and transfer frames that a daemon reads from agents.

package gateway

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// everyMessage returns one message of each kind.
func everyMessage() map[string]wire.Message {
	code := 3
	return map[string]wire.Message{
		"hello":    {Hello: &wire.Hello{Protocol: wire.ProtocolVersion, Session: "s", Slots: 4, Labels: []string{"linux"}, Build: "v1", Known: []string{someLease}}},
		"answer":   {Answer: &wire.Answer{Lease: someLease, Verdict: wire.Accepted}},
		"beat":     {Beat: &wire.Beat{Seq: 7, Leases: []wire.Progress{{Lease: someLease, Bytes: 9, Work: 2, Note: "waits"}}, Closing: true}},
		"complete": {Complete: &wire.Complete{Lease: someLease, Outcome: model.Failed, ExitCode: &code, Duration: time.Second, Tail: []byte("x\n"), Reason: "exit status 3", LogBytes: 2}},
		"release":  {Release: &wire.Release{Lease: someLease, Reason: "draining", Started: true}},
		"fetch":    {Transfer: &wire.Transfer{Fetch: &wire.Fetch{Lease: someLease, Digest: "sha256:00"}}},
		"store":    {Transfer: &wire.Transfer{Store: &wire.Store{Lease: someLease, Name: "bin", Path: "out/bin", Size: 5, Digest: "sha256:00"}}},
		"log":      {Transfer: &wire.Transfer{Log: &wire.Log{Lease: someLease}}},
		"welcome":  {Welcome: &wire.Welcome{Node: "n", Link: "l", TTL: time.Minute, Every: 10 * time.Second, Keep: []string{someLease}, Drain: true}},
		"offer": {Offer: &wire.Offer{
			Lease: someLease, Role: fsm.SchedulerLeader, Generation: 1, Epoch: 7, Run: "r", Job: "j", Attempt: 1, Steps: []model.Step{{Name: "vet", Argv: []string{"go", "vet"}}},
			Env: map[string]string{"A": "b"}, Timeout: time.Hour, Source: "sha256:00", Inputs: []wire.Input{{Job: "a", Name: "bin", Path: "bin", Digest: "sha256:00"}},
			Outputs: []model.Output{{Name: "bin", Path: "out/bin"}}, LogLimit: 1 << 20,
		}},
		"start": {Start: &wire.Start{Lease: someLease, Granted: true}}, "pulse": {Pulse: &wire.Pulse{Seq: 7, Alive: []string{someLease}}},
		"completed": {Completed: &wire.Completed{Lease: someLease, Accepted: true}}, "cancel": {Cancel: &wire.CancelOrder{Lease: someLease}},
		"goodbye": {Goodbye: &wire.Goodbye{Reason: "stopping"}}, "drain": {Drain: &wire.Drain{On: true}},
	}
}

// addOversizedSeeds seeds the corpus with CBOR that exceeds the decoder's limits.
func addOversizedSeeds(f *testing.F) {
	corpus.Add(f, "nothing", []byte{})
	corpus.Add(f, "nested", bytes.Repeat([]byte{0xa1, 0x02}, 20))
	corpus.Add(f, "an array of all memory", []byte{0xa1, 0x01, 0xa1, 0x04, 0x9b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	corpus.Add(f, "bytes of all memory", []byte{0xa1, 0x05, 0x5b, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	corpus.Add(f, "indefinite", []byte{0xbf, 0xff})
	corpus.Add(f, "one key twice", []byte{0xa2, 0x01, 0xa0, 0x01, 0xa0})
}

func FuzzDecodeMessage(f *testing.F) {
	for name, m := range everyMessage() {
		b, err := wire.EncodeMessage(m)
		require.NoError(f, err)
		corpus.Add(f, name, b)
	}
	addOversizedSeeds(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := wire.DecodeMessage(b)
		if err != nil {
			require.Zero(t, m)
			return
		}
		again, err := wire.EncodeMessage(m)
		require.NoError(t, err)
		back, err := wire.DecodeMessage(again)
		require.NoError(t, err)
		require.Equal(t, m, back)
		if malformed(m) == nil {
			for _, lease := range leasesOf(m) {
				require.True(t, validLease(lease), "%q reaches the database", lease)
				id := parseLease(lease)
				require.Equal(t, strings.ReplaceAll(lease, "-", ""), hex.EncodeToString(id[:]))
			}
		}
	})
}

func FuzzDecodeFrame(f *testing.F) {
	for name, fr := range map[string]wire.Frame{
		"ready": {Ready: &wire.Ready{Size: 5, Offset: 3}}, "ack": {Ack: &wire.Ack{Offset: 9}}, "done": {Done: &wire.Done{}}, "data": {Data: []byte("bytes")},
		"refused": {Refused: &wire.Refused{Code: "FY-CAS-001", Reason: "away", Retry: true}}, "chunk": {Chunk: &wire.Chunk{Offset: 1, Data: []byte("line\n")}},
		"end": {End: &wire.End{Size: 5, Digest: "sha256:00"}}, "a negative place": {Chunk: &wire.Chunk{Offset: -1}}, "two at once": {Done: &wire.Done{}, Data: []byte("x")},
	} {
		b, err := wire.EncodeFrame(fr)
		require.NoError(f, err)
		corpus.Add(f, name, b)
	}
	addOversizedSeeds(f)
	f.Fuzz(func(t *testing.T, b []byte) {
		fr, err := wire.DecodeFrame(b)
		if err != nil {
			require.Zero(t, fr)
			return
		}
		again, err := wire.EncodeFrame(fr)
		require.NoError(t, err)
		back, err := wire.DecodeFrame(again)
		require.NoError(t, err)
		require.Equal(t, fr, back)
	})
}

const someLease = "00000000-0000-0000-0000-00000000000a"
