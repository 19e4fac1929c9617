//go:build e2e

// This file sets up a test fleet that reports to three servers: a working webhook, a webhook that hangs, and a heartbeat monitor.

package unattended

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/fleet"
	"github.com/forgeyard/forgeyard/testkit/sample"
	"github.com/forgeyard/forgeyard/testkit/scenario"
)

// promised is the documented deadline for notifying a receiver of a failure, and of the recovery.
const promised = 3 * time.Minute

type watched struct {
	*fleet.Fleet
	t            *testing.T
	store        string
	beats, hangs atomic.Int64

	mu    sync.Mutex
	heard []model.Notification
}

// smallDisk mounts a file system of a fixed size, so that the free space of the test's machine does not matter.
func smallDisk(t *testing.T, dir, size string) string {
	if err := syscall.Mount("tmpfs", dir, "tmpfs", 0, "size="+size); err != nil {
		sample.Unavailable(t, "cannot mount a tmpfs: "+err.Error())
	}
	t.Cleanup(func() { assert.NoError(t, syscall.Unmount(dir, syscall.MNT_DETACH)) })
	return dir
}

// starting serializes the start of fleets, so that two fleets do not pick the same free port before either has bound it.
var starting sync.Mutex

// start starts a fleet whose artifact store has a disk of its own.
func start(t *testing.T, o fleet.Options, storeSize string) *watched {
	return startIn(t, o, fleetFolder(t), smallDisk(t, t.TempDir(), storeSize))
}

// fleetFolder returns a folder that is kept if the test fails. Its path is short, because unix sockets live below it.
func fleetFolder(t *testing.T) string {
	dir, err := os.MkdirTemp("", "fyu")
	require.NoError(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("logs are kept in %s", dir)
			return
		}
		assert.NoError(t, os.RemoveAll(dir))
	})
	return dir
}

func startIn(t *testing.T, o fleet.Options, dir, store string) *watched {
	starting.Lock()
	defer starting.Unlock()
	w := &watched{t: t, store: store}
	server := httptest.NewServer(w)
	t.Cleanup(server.Close)
	o.Agents, o.CAS = 1, "file://"+w.store
	o.Env = []string{"HOOK_SECRET=the secret of the webhook", "MONITOR=" + server.URL + "/heartbeat", "FORGEYARD_NOTIFY_HEARTBEAT=env:MONITOR"}
	o.Receivers = []string{
		fmt.Sprintf(`Slack(name: "hangs", url: "%s/hangs")`, server.URL),
		fmt.Sprintf(`Webhook(name: "pager", url: "%s/pager", secret: Env("HOOK_SECRET"))`, server.URL),
	}
	o.Dir, o.Binary = dir, scenario.Binary(t)
	ctx, cancel := context.WithTimeout(t.Context(), promised)
	defer cancel()
	var err error
	w.Fleet, err = fleet.Start(ctx, o)
	require.NoError(t, err)
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		assert.NoError(t, w.Stop(ctx))
	})
	return w
}

func (w *watched) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	text, _ := io.ReadAll(r.Body) // The error is ignored, because a daemon may be killed while it is sending.
	var body struct{ Data model.Notification }
	switch {
	case r.URL.Path == "/heartbeat":
		w.beats.Add(1)
	case r.URL.Path == "/hangs":
		w.hangs.Add(1)
		<-r.Context().Done()
	case json.Unmarshal(text, &body) == nil:
		w.mu.Lock()
		defer w.mu.Unlock()
		if !slices.ContainsFunc(w.heard, func(n model.Notification) bool { return n.ID == body.Data.ID }) {
			w.heard = append(w.heard, body.Data)
		}
	}
}

// messages returns one line for each message that the webhook has received.
func (w *watched) messages() (lines []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, n := range w.heard {
		lines = append(lines, fmt.Sprintf("%s %s %s | %s | %s | %s", n.Kind, n.Code, n.Subject, n.Summary, n.Cause, n.Fix))
	}
	return lines
}

// hears waits until the webhook has received, for each pattern, a matching message of the given kind.
func (w *watched) hears(kind model.News, patterns ...string) {
	w.t.Helper()
	began := time.Now()
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		for _, pattern := range patterns {
			assert.Regexp(c, "(?m)^"+string(kind)+" .*"+pattern, strings.Join(w.messages(), "\n"))
		}
	}, promised, 250*time.Millisecond)
	w.t.Logf("%s after %s:\n%s", kind, time.Since(began).Round(time.Second), strings.Join(w.messages(), "\n"))
}

func (w *watched) awaitBeatAfter(count int64) {
	w.t.Helper()
	require.Eventually(w.t, func() bool { return w.beats.Load() > count }, promised, 100*time.Millisecond, "a heartbeat")
}

// sh runs a script in the fleet's directory, as the administrator of the first daemon.
func (w *watched) sh(script string) string {
	w.t.Helper()
	cmd := exec.CommandContext(w.t.Context(), "bash", "-ec", `forgeyard() { "$0" "$@"; }; `+script, scenario.Binary(w.t))
	cmd.Dir, cmd.Env = w.Dir(), append(os.Environ(), "STORE="+w.store, "FORGEYARD_ENDPOINTS=unix://"+strings.TrimPrefix(w.Nodes()[0].Socket(), "unix://"))
	out, err := cmd.CombinedOutput()
	require.NoError(w.t, err, "%s\n%s", script, out)
	return string(out)
}

func (w *watched) path(name string) string { return filepath.Join(w.Dir(), name) }
