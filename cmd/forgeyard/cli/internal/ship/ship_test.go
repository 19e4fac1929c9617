// This file runs the steps against a real daemon and a simulated host, in virtual time, without a terminal or flags.

package ship

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/daemon"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/testkit/bubble"
	"github.com/forgeyard/forgeyard/testkit/pgtest"
)

const (
	production = "shop/production"
	checked    = "\nhealth: {http: /up, within: 3s, steady: 0s}\ndrain: 1s"
	sound      = "run: [serve]" + checked
	broken     = "run: [serve, exit-at-start]" + checked
	private    = "access: {addresses: [192.0.2.0/24]}"
)

// lab is a fleet of one daemon and one host. It is also the Caller and the User of the steps.
type lab struct {
	t   *testing.T
	api *client.Client
}

func inLab(t *testing.T, test func(*testing.T, lab)) {
	t.Parallel()
	db, dir := pgtest.New(t), t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		var admin *http.Client
		fleet := bubble.NewWith(t, db, bubble.Options{
			Size: 1, Seed: 1, Log: io.Discard,
			Config: func(cfg *config.Config) {
				cfg.CAS.URL = "file://" + dir
				cfg.Roles = []fsm.Role{fsm.ReleaseCoordinator, fsm.DeploymentCoordinator}
			},
			Outside: func(n *bubble.Node, out *daemon.Outside) { out.Admin, admin = n.AdminSocket() },
		})
		fleet.ActiveAbove(fsm.DeploymentCoordinator, 0, fleet.Nodes...)
		api, err := client.NewWithTransport([]string{"http://localhost"}, admin.Transport)
		require.NoError(t, err)
		_, err = api.LabelHost(t.Context(), fleet.StartHost("web1").Name, model.LabelRequest{Add: []string{"web"}})
		require.NoError(t, err)
		fleet.Await("the host is present", func() bool {
			list, err := api.Hosts(t.Context())
			return err == nil && list.Hosts[0].Present
		})
		test(t, lab{t, api})
	})
}

func (l lab) Client(context.Context) (*client.Client, error) { return l.api, nil }

func (l lab) Call(ctx context.Context, do func(context.Context, *client.Client) error) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return do(ctx, l.api)
}

func (lab) ConfirmLoss(_ context.Context, loss string, _ bool) error { return errors.New(loss) }

func (lab) ShowMigration(context.Context, model.Rollout) {}

// Watch waits only for the rollout, because these environments have no watch period. The services suite tests that.
func (l lab) Watch(ctx context.Context, r model.Rollout) (envops.Verdict, error) {
	r, err := envops.New(l.api, l.t.Logf).AwaitRollout(ctx, r.ID)
	if r.State != model.Live {
		return envops.Verdict{Rollout: r, Failure: &envops.NotLiveError{Rollout: r}}, err
	}
	return envops.Verdict{Rollout: r}, err
}

// request returns a request for a service.yaml, with an environment's file that has one more line.
func (l lab) request(service, setting string) Request {
	path := filepath.Join(l.t.TempDir(), "service.yaml")
	require.NoError(l.t, os.WriteFile(path, []byte(service), 0o600))
	text := "name: " + production + "\nhosts: [web]\nlisten: ':8080'\nrollout: {watch: 0s}\n" + setting
	file, err := servicefile.ReadEnvironmentFile("production.yaml", strings.NewReader(text))
	require.NoError(l.t, err)
	return Request{Environment: production, Sources: releasefiles.Sources{Service: path}, Settings: &file}
}

// ship runs a request, and is interrupted ahead of the named step. It returns the steps that have begun.
func (l lab) ship(request Request, interruptAt operation.Name) (result Result, begun []operation.Name, err error) {
	ctx, cancel := context.WithCancel(l.t.Context())
	defer cancel()
	ctx = operation.WithTrace(ctx, func(step operation.Step) {
		if step.Name == interruptAt {
			cancel()
		}
		begun = append(begun, step.Name)
	})
	out := envops.Output{Progress: l.t.Logf, Note: l.t.Logf}
	result, err = Shipper{API: l, User: l, Out: out, Uploads: releasefiles.Output{Note: out.Note}}.Run(ctx, request)
	return result, begun, err
}

func (l lab) mustShip(request Request) (Result, []operation.Name) {
	result, begun, err := l.ship(request, "")
	require.NoError(l.t, err)
	return result, begun
}

func (l lab) environment() model.Environment {
	e, err := l.api.Environment(l.t.Context(), production)
	require.NoError(l.t, err)
	return e
}

func (l lab) rolloutCount() int {
	list, err := l.api.Rollouts(l.t.Context(), production, client.Page{})
	require.NoError(l.t, err)
	return len(list.Rollouts)
}

func TestShipmentThatIsInterruptedAtAnyStepResumesWithOneRollout(t *testing.T) {
	inLab(t, func(t *testing.T, l lab) {
		_, begun := l.mustShip(l.request(sound, private))
		require.Equal(t, []operation.Name{
			"create-release", "apply-settings", "await-access-rule", "roll-out", "watch", "note-caveats",
		}, begun)

		for _, step := range append(begun, "confirm-loss") {
			request, before := l.request(sound+"\n# "+string(step), private), l.rolloutCount()
			_, _, err := l.ship(request, step)
			require.ErrorIs(t, err, context.Canceled, step)

			result, _ := l.mustShip(request)
			require.Equal(t, result.Release.Version, l.environment().Live.Version, step)
			require.Equal(t, before+1, l.rolloutCount(), step)
		}
	})
}

func TestProtectionIsRemovedOnlyByAVersionThatPasses(t *testing.T) {
	inLab(t, func(t *testing.T, l lab) {
		l.mustShip(l.request(sound, private))
		l.mustShip(l.request(sound, ""))
		require.NotNil(t, l.environment().Settings.Access, "a file that omits the rule keeps it")

		result, begun, err := l.ship(l.request(broken, "access: none"), "")
		require.ErrorIs(t, err, result.Verdict.Failure)
		require.Equal(t, model.Reverted, result.Verdict.Rollout.State)
		require.NotContains(t, begun, operation.Name("remove-protections"))
		require.NotNil(t, l.environment().Settings.Access)

		l.mustShip(l.request(sound+"\n# public", "access: none"))
		require.Nil(t, l.environment().Settings.Access)
	})
}

func TestEnvironmentIsUntouchedUntilThereIsAReleaseToDeploy(t *testing.T) {
	inLab(t, func(t *testing.T, l lab) {
		l.mustShip(l.request(sound, ""))
		before := l.environment()

		result, _, err := l.ship(l.request("run: [", private), "")
		require.Error(t, err)
		require.Nil(t, result.Verdict)

		request := l.request(sound+"\n# later", "")
		request.Settings, request.NoDeploy, request.Version = nil, true, "2"
		result, begun := l.mustShip(request)
		require.Equal(t, []operation.Name{"create-release"}, begun)
		require.Equal(t, "2", result.Release.Version)

		require.Equal(t, before.Settings, l.environment().Settings)
		require.Equal(t, 1, l.rolloutCount())
	})
}
