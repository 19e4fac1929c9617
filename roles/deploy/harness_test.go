// This file has the API client and the fault injection that the fleet tests share.

package deploy_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport"
)

const role = fsm.DeploymentCoordinator

var phases = []model.Phase{
	model.PhasePrepare, model.PhaseCanary, model.PhaseApply, model.PhaseVerify, model.PhaseCommit, model.PhaseFinalize, model.PhaseRollback,
}

func await(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for began := time.Now(); !ok(); <-time.After(25 * time.Millisecond) {
		require.Less(t, time.Since(began), 90*time.Second, "it did not happen: "+what)
	}
}

// api calls one daemon.
type api struct {
	t      testing.TB
	client func() *http.Client
	base   string
}

// do sends a request, and returns status 0 if there was no response. header holds alternating names and values.
func (a api) do(method, path string, body []byte, header ...string) (status int, answer string) {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, method, a.base+path, bytes.NewReader(body))
	if err != nil {
		return 0, err.Error()
	}
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := a.client().Do(r)
	if err != nil {
		return 0, err.Error()
	}
	defer resp.Body.Close()
	text, err := io.ReadAll(resp.Body)
	if err != nil {
		return 0, err.Error()
	}
	return resp.StatusCode, string(text)
}

func ask[Answer any](a api, method, path string, body []byte, header ...string) (answer Answer) {
	a.t.Helper()
	status, text := a.do(method, path, body, header...)
	require.Equal(a.t, 2, status/100, "%s %s: %s", method, path, text)
	require.NoError(a.t, json.Unmarshal([]byte(text), &answer))
	return answer
}

func (a api) apply(artifact []byte) model.Target {
	return ask[model.Target](a, http.MethodPost, "/v1/deployments", artifact)
}

// ended waits until a deployment request (a target) has reached a final state and the coordinator has finished with it.
func (a api) ended(t model.Target) model.Target {
	a.t.Helper()
	await(a.t, "the deployment ends", func() bool {
		t = ask[model.Target](a, http.MethodGet, "/v1/deployments/"+t.ID, nil)
		return t.State.Final() && (t.Deployment == nil || t.Deployment.Phase == "done")
	})
	return t
}

func (a api) deploy(artifact []byte) model.Target {
	a.t.Helper()
	t := a.ended(a.apply(artifact))
	require.Equal(a.t, model.Live, t.State, t.Cause)
	return t
}

func (a api) ready() bool {
	status, _ := a.do(http.MethodGet, "/health", nil)
	return status == http.StatusOK
}

// version calls deploytest.VersionHook, and returns the version of the deployed test module. It returns "" if the call fails.
func (a api) version() string {
	var r model.HookResult
	if status, text := a.do(http.MethodPost, deploytest.VersionHook, nil); status != http.StatusOK || json.Unmarshal([]byte(text), &r) != nil {
		return ""
	}
	return r.Message
}

// runs waits until the daemon is ready, and then asserts that its deployed policy module reports the given version.
func (a api) runs(version string) {
	a.t.Helper()
	await(a.t, "the daemon is ready", a.ready)
	require.Equal(a.t, version, a.version())
}

func outcomes(t model.Target) map[string]string {
	byName := map[string]string{}
	for _, n := range t.Receipt.ExpectedNodes {
		byName[n.Name] = string(t.Receipt.NodeOutcomes[n.Node])
	}
	return byName
}

// faults is the directory through which a test switches one daemon's faults. It works across processes.
type faults string

var errInjected = errors.New("injected fault")

func (f faults) path(prefix, name string) string { return filepath.Join(string(f), prefix+name) }

func (f faults) arm(t testing.TB, name string) {
	require.NoError(t, os.MkdirAll(string(f), 0o700))
	require.NoError(t, os.RemoveAll(f.path("hit ", name)))
	require.NoError(t, os.WriteFile(f.path("armed ", name), nil, 0o600))
}

// disarm turns a fault off, and asserts that it has fired.
func (f faults) disarm(t testing.TB, name string) {
	t.Helper()
	require.True(t, f.hit(name), "the fault %q did not happen", name)
	require.NoError(t, os.RemoveAll(f.path("armed ", name)))
}

func (f faults) hit(name string) bool {
	_, err := os.Stat(f.path("hit ", name))
	return err == nil
}

// once reports whether the named fault is turned on, and then turns it off.
func (f faults) once(name string) bool {
	return os.Rename(f.path("armed ", name), f.path("hit ", name)) == nil
}

// always reports whether the named fault is enabled. The fault stays enabled until the test disables it.
func (f faults) always(name string) bool {
	_, err := os.Stat(f.path("armed ", name))
	return err == nil && os.WriteFile(f.path("hit ", name), nil, 0o600) == nil
}

// options wires the faults into a daemon. The fault "stop PHASE" blocks the coordinator until it loses
// its role, and "hold PHASE" blocks it until the test turns the fault off.
func (f faults) options() deploy.Options {
	return deploy.Options{
		Loader: faultyLoader{wasmhost.New(wasmhost.Config{}), f},
		Stored: func(ctx context.Context, p model.Phase) {
			if f.once("stop " + string(p)) {
				<-ctx.Done()
			}
			for f.always("hold "+string(p)) && ctx.Err() == nil {
				<-time.After(10 * time.Millisecond)
			}
		},
		Intercept: func(ctx context.Context, m participant.Method, handle func() error) error {
			if f.once(fmt.Sprint("error ", m)) {
				return errInjected
			}
			if !f.once(fmt.Sprint("timeout ", m)) {
				if err := handle(); err != nil || !f.once(fmt.Sprint("lose-reply ", m)) {
					return err
				}
			}
			<-ctx.Done()
			<-time.After(100 * time.Millisecond) // Let the caller's deadline pass first.
			return ctx.Err()
		},
	}
}

type faultyLoader struct {
	loader.Loader
	faults
}

func (l faultyLoader) Load(ctx context.Context, modules []loader.Module) (loader.Generation, error) {
	if l.once("slow load") {
		<-time.After(transport.MaxCallTimeout + 2*time.Second)
	}
	g, err := l.Loader.Load(ctx, modules)
	return faultyGeneration{g, l.faults}, err
}

type faultyGeneration struct {
	loader.Generation
	faults
}

func (g faultyGeneration) Activate(ctx context.Context) error {
	if g.once("activate once") || g.always("activate") {
		return errInjected
	}
	return g.Generation.Activate(ctx)
}
