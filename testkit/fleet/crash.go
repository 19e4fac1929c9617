// This file crashes actors in a running daemon and waits for a daemon to exit.

package fleet

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/model"
)

// CrashEnv is the environment setting that allows tests to crash a daemon's actors. Add it to Options.Env.
const CrashEnv = "FORGEYARD_CRASH=1"

// CheapJobs is the environment setting that makes agents run jobs without a supervisor, which saves CPU. It is for tests
// with many jobs that are known to stay in their process group.
const CheapJobs = "FORGEYARD_UNSUPERVISED=1"

// Crash makes the actor at path of this daemon panic at its next message. The
// daemon must run with CrashEnv.
func (n *Node) Crash(ctx context.Context, path string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	socket := filepath.Join(n.DataDir(), "admin.sock")
	tr := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", socket)
	}}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://admin/v1/debug/crash?path="+url.QueryEscape(path), nil)
	if err != nil {
		return err
	}
	answer, err := tr.RoundTrip(r)
	if err != nil {
		return fmt.Errorf("crash %s of %s: %w", path, n.Name, err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, 1<<16))
	if err != nil || answer.StatusCode != http.StatusNoContent {
		return fmt.Errorf("crash %s of %s: %s: %s (%v)", path, n.Name, answer.Status, text, err)
	}
	return nil
}

// Actors asks the daemon for its actors and loops.
func (n *Node) Actors(ctx context.Context) (model.Forest, error) {
	var f model.Forest
	err := n.call(ctx, http.MethodGet, "/v1/cluster/actors", nil, &f)
	return f, err
}

// WaitExit waits for the daemon to exit and returns its exit status, or -1 if a signal killed it.
func (n *Node) WaitExit(ctx context.Context) (int, error) {
	p := n.process()
	select {
	case <-p.Done():
		return p.ExitCode(), nil
	case <-ctx.Done():
		return 0, fmt.Errorf("%s still runs: %w", n.Name, ctx.Err())
	}
}
