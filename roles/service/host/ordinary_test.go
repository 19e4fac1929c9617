//go:build e2e

// This file tests what ordinary services need of a host, with real processes: probes, archives, writable folders and
// signals.

package host_test

import (
	"archive/tar"
	"bytes"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func tarOf(t *testing.T, entries ...tar.Header) string {
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, h := range entries {
		require.NoError(t, w.WriteHeader(&h))
	}
	require.NoError(t, w.Close())
	return packed.String()
}

func TestOrdinaryTarArchivesUnpackButNeverWriteThroughSymlinks(t *testing.T) {
	t.Parallel()
	m, outside := startMachine(t), t.TempDir()
	link := tar.Header{Typeflag: tar.TypeSymlink, Name: "./venv/out", Linkname: outside}
	site := model.Service{Unpack: "site.tar.gz"}
	m.deploy(m.instance("1", "", site, map[string]string{"site.tar.gz": tarOf(t,
		tar.Header{Typeflag: tar.TypeDir, Name: "./venv/", Mode: 0o2775}, link, tar.Header{Typeflag: tar.TypeFifo, Name: "./pipe"}, tar.Header{Name: "./setuid", Mode: 0o4755},
	)}), 0)
	target, err := os.Readlink(m.path("current", "venv", "out"))
	require.NoError(t, err)
	require.Equal(t, outside, target)
	info, err := os.Stat(m.path("current", "setuid"))
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o755), info.Mode())

	for version, files := range map[string]map[string]string{
		"2": {"site.tar.gz": tarOf(t, link, tar.Header{Name: "venv/out/file"})},
		"3": {"site.tar.gz": tarOf(t, link), "venv/out/file": "of the release"},
	} {
		require.Contains(t, m.advance(m.rollout(m.instance(version, "", site, files)), model.Staged).Failure, "venv/out")
	}
	written, err := os.ReadDir(outside)
	require.NoError(t, err)
	require.Empty(t, written)
}

func TestHostHonoursTheWritableAndSignalSettings(t *testing.T) {
	t.Parallel()
	m := newMachine(t)
	if os.Geteuid() == 0 {
		m.option = "users"
	}
	m.startKeeper()
	m.startLink()
	const script = `#!/bin/sh -e
mkdir tmp/pids
echo changed >storage/logs/seed
trap 'wait $!; echo task ended with $?; exit' TERM
(until [ -e ~/finish ]; do sleep 0.1; done) &
echo working
wait
`
	m.deploy(m.instance("1", "", model.Service{Run: []string{"./run"}, Writable: []string{"tmp", "storage/"}, Signal: model.SignalMain}, map[string]string{
		"run": script, "storage/logs/seed": "of the release",
	}), 0)
	m.until("it works", func() bool { return strings.Contains(m.output(10), "working") })
	m.live.Instance, m.live.Number = nil, m.live.Number+1
	m.order(nil)
	m.until("it is told to stop", func() bool { return m.report().Serving == "" })
	require.NoError(t, os.WriteFile(m.path("data", "finish"), nil, 0o644))
	m.until("the task ends by itself", func() bool { return strings.Contains(m.output(10), "task ended with 0") })
}
