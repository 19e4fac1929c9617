// This file fuzzes the files and checksums that guard the log store.

package storage

import (
	"bytes"
	"encoding/binary"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/seal"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

// FuzzGuardFiles fuzzes the small files that record the Raft store's owner, applied index and last index. A corrupt file must cause
// an error, and must never make the node appear to be new. Some inputs are given a valid checksum, so that they reach the decoder.
func FuzzGuardFiles(f *testing.F) {
	for name, s := range map[string]string{
		"marker": `{"cluster_id":"00000000000000000000000001","node_id":"00000000000000000000000002","created":"2026-11-29T00:00:00Z"}`,
		"mark":   `{"term":7,"applied_index":12}`, "mark cut": `{"term":7,"appl`, "null": "null", "nothing inside": "{}", "a list": "[]",
		"zeros": string(make([]byte, 40)), "a negative term": `{"term":-1}`, "a term too large": `{"term":18446744073709551616}`,
		"two documents": `{"term":7}{"term":0}`, "another name": `{"Term":7,"applied":3}`, "term twice": `{"term":7,"term":0}`, "empty": "",
	} {
		corpus.Add(f, name, s, true)
	}
	corpus.Add(f, "unsealed", `{"term":7,"applied_index":12}`+"\n", false)
	corpus.Add(f, "a wrong checksum", `{"term":7,"applied_index":12}`+"\n00000000\n", false)
	corpus.Add(f, "tail", string(tailText(12)), false)
	corpus.Add(f, "tail with a sign", "+0000000000000000012 00000000\n", false)
	corpus.Add(f, "two tails", string(tailText(12))+string(tailText(13)), false)
	f.Fuzz(func(t *testing.T, s string, sealed bool) {
		content := []byte(s)
		if sealed {
			content = seal.Add(content)
		}
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, MarkFile), content, 0o600))
		h, err := openHighWater(dir)
		if err == nil {
			require.NoError(t, WriteSealed(h.path, h.Load()))
			again, err := openHighWater(dir)
			require.NoError(t, err)
			require.Equal(t, h.Load(), again.Load())
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, MarkerFile), content, 0o600))
		_, marked, err := readMarker(dir)
		require.True(t, marked || err != nil, "a file is there")
		require.NoError(t, os.WriteFile(tailPath(dir), content, 0o600))
		if last, err := readTail(dir); err == nil {
			require.Equal(t, string(tailText(last)), string(content), "one text for one mark")
		}
	})
}

// A log entry that passes its check must equal the entry that was stored.
func FuzzUnsealEntry(f *testing.F) {
	sealed := func(e raft.Log) []byte {
		return binary.BigEndian.AppendUint32(bytes.Clone(e.Extensions), entrySum(&e))
	}
	plain := raft.Log{Index: 5, Term: 2, Type: raft.LogCommand, Data: []byte("command")}
	extended := plain
	extended.Extensions = []byte("x")
	corpus.Add(f, "entry", int64(5), int64(2), byte(raft.LogCommand), plain.Data, sealed(plain), int64(0))
	corpus.Add(f, "with extensions", int64(5), int64(2), byte(raft.LogCommand), plain.Data, sealed(extended), int64(0))
	corpus.Add(f, "another index", int64(6), int64(2), byte(raft.LogCommand), plain.Data, sealed(plain), int64(0))
	corpus.Add(f, "another type", int64(5), int64(2), byte(raft.LogConfiguration), plain.Data, sealed(plain), int64(0))
	corpus.Add(f, "no checksum", int64(5), int64(2), byte(raft.LogCommand), plain.Data, []byte{}, int64(0))
	corpus.Add(f, "half a checksum", int64(5), int64(2), byte(raft.LogCommand), plain.Data, []byte{1, 2}, int64(0))
	corpus.Add(f, "a byte moved over", int64(5), int64(2), byte(raft.LogCommand), []byte("comman"), append([]byte("d"), sealed(plain)...), int64(0))
	f.Fuzz(func(t *testing.T, index, term int64, kind byte, data, extensions []byte, at int64) {
		e := raft.Log{Index: uint64(index), Term: uint64(term), Type: raft.LogType(kind), Data: data, Extensions: bytes.Clone(extensions)}
		if at != 0 {
			e.AppendedAt = time.Unix(0, at)
		}
		if err := unsealEntry(uint64(index), &e); err != nil {
			require.ErrorIs(t, err, errUnsealed)
			return
		}
		require.Equal(t, string(extensions), string(sealed(e)), "it seals to what was read")
	})
}
