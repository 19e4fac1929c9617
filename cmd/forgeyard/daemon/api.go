// The HTTP side: the routes of every package, and what makes this daemon ready.

package daemon

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/actors"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/access/token"
	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/credentials"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/server"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// readyGrace is how long PostgreSQL may be away before a ready daemon becomes unready.
const readyGrace = 5 * time.Second

func (d *Daemon) serveAPI(context.Context) (err error) {
	callers, err := d.callers()
	if err != nil {
		return err
	}
	checks := append([]server.Check{{Name: "view", Ask: d.hasView}, {Name: "postgresql", Ask: d.hasDatabase}},
		fromModules(d, func(m Module) []server.Check { return slices.Concat(m.Checks, m.UncachedChecks) })...)
	d.checks = server.NewChecks(d.out.Now, checks...)
	for _, c := range fromModules(d, func(m Module) []server.Check { return m.UncachedChecks }) {
		d.checks.Uncache(c.Name)
	}
	shared, private := d.routes()
	d.api, err = server.New(server.Config{
		Listen: d.out.API, Admin: d.out.Admin, Access: callers, Routes: shared, Private: private,
		Ready: d.checks, Version: d.out.Version, Collectors: d.collectors(), MaxBody: int64(d.cfg.Cluster.Limits.Body), Logger: d.log, Now: d.out.Now,
		Maintenance: func() fsm.Maintenance { return d.backend.View().Maintenance }, Audit: d.audit, Custom: d.customPermissions(),
	})
	if err != nil {
		return err
	}
	d.serving.Store(d.api)
	d.bindExaminer()
	d.api.Start()
	d.onStop("the API", d.closeAPI)
	d.vital("API", func(ctx context.Context) error {
		select {
		case err := <-d.api.Failed():
			return err
		case <-ctx.Done():
			return nil
		}
	})
	return nil
}

// routes is everything that this daemon mounts besides the server's own probes:
// the shared ones on both listeners, the private ones on the administration
// socket alone. The authorisation table is tested against this list.
func (d *Daemon) routes() (shared, private []access.Route) {
	shared = fromModules(d, func(m Module) []access.Route { return m.Routes })
	shared = append(shared, actors.Routes(d.system)...)
	if d.distributed() {
		shared = append(shared, membership.Routes(d.members)...)
	}
	tokens := token.Granter{
		Cluster: d.self.Cluster, Node: d.self.Node, Epoch: func() fsm.Epoch { return d.backend.View().Epoch },
		Keys: d.tokenKeys, Custom: d.customPermissions(), Audit: d.audit, Now: d.out.Now,
	}
	private = fromModules(d, func(m Module) []access.Route { return m.PrivateRoutes })
	return shared, slices.Concat(private, tokens.Routes(), d.crashRoutes(), []access.Route{profileRoute()})
}

// callers says how callers of the API prove who they are.
func (d *Daemon) callers() (a server.Access, err error) {
	api := d.cfg.API
	a = server.Access{Hosts: api.HostNames(), PublicMetrics: api.Metrics == config.Everyone, ServiceTokens: d.serviceTokens.Verify}
	if api.OIDC.Issuer != "" {
		a.Logins = d.console.VerifyLogin
	}
	if api.TLS {
		if a.Identity = d.out.Identity; a.Identity == nil {
			return a, pki.ErrFiles
		}
	}
	if len(api.Tokens.Keys) > 0 {
		if d.tokenKeys, err = token.OpenKeys(api.Tokens.Keys, d.out.Now, d.log); err != nil {
			return a, &config.Error{
				Code: config.CodeInvalid, Path: "api.tokens.keys", Err: fmt.Errorf("api.tokens.keys: %w", err),
				Hint: "each is a .pub file of forgeyard token keygen, or a directory of them",
			}
		}
		a.Tokens = token.NewVerifier(d.self.Cluster, d.tokenKeys, d.out.Now)
		d.log.Info("the API accepts tokens", "keys", d.tokenKeys.Count())
	}
	return a, nil
}

// addServiceTokens comes before the console, which revokes sessions by the same way to the leader.
func (d *Daemon) addServiceTokens(host Host) {
	var control membership.Control
	if d.distributed() {
		control = host.Endpoint
	}
	d.serviceTokens = credentials.Tokens{
		Backend: d.backend, Committer: credentials.NewCommitter(d.backend, control), Now: d.out.Now, Custom: d.customPermissions,
	}
	d.add(d.serviceTokens.Module())
}

// trustsKey reports whether this daemon accepts the tokens that a key has signed.
func (d *Daemon) trustsKey(id string) (trusted bool) {
	if d.tokenKeys != nil {
		_, trusted = d.tokenKeys.Find(id)
	}
	return trusted
}

var errNoView = errors.New("no committed view has arrived yet")

func (d *Daemon) hasView(context.Context) error {
	if !d.backend.View().Initialised() {
		return errNoView
	}
	return nil
}

// hasDatabase forgives a short outage: a blip must not take the whole fleet out
// of a load balancer. A daemon that never reached PostgreSQL is not ready.
func (d *Daemon) hasDatabase(context.Context) error {
	if refusal := d.store.Refusal(); refusal != nil {
		return refusal
	}
	ok, since := d.store.Writable()
	if ok && d.migrating.Load() {
		return store.ErrNotMigrated.Because("this build's migrations have not finished")
	}
	if ok {
		d.reached.Store(true)
		return nil
	}
	if since > readyGrace || !d.reached.Load() {
		return store.ErrUnavailable
	}
	return nil
}

// loadAPICertificate also lets the API answer to the certificate's host names.
func (d *Daemon) loadAPICertificate() error {
	api := &d.cfg.API
	if api.Cert.IsZero() || d.out.Identity == nil {
		return nil
	}
	names, err := d.out.Identity.ServeAPICertificate(api.Cert.Name, api.Key.Name)
	api.Hosts = slices.Concat(api.Hosts, names)
	return err
}

func (d *Daemon) awaitRequests(ctx context.Context) (unfinished int) {
	if api := d.serving.Load(); api != nil {
		return api.AwaitRequests(ctx)
	}
	return 0
}

// servingButForDrain runs the readiness checks, except the one that a drained node fails.
func (d *Daemon) servingButForDrain(ctx context.Context) error {
	if d.serving.Load() == nil {
		return errors.New("it is still starting")
	}
	for _, r := range d.checks.Run(ctx) {
		if r.Err != nil && r.Name != "membership" {
			return fmt.Errorf("%s: %w", r.Name, r.Err)
		}
	}
	return nil
}

// closeAPI stops the API. A request that is too slow to finish is cut off and logged. The daemon has still
// stopped in order, so its exit status does not report a failure.
func (d *Daemon) closeAPI(ctx context.Context) error {
	err := d.api.Close(ctx)
	if errors.Is(err, server.ErrRequestsCut) {
		d.log.Warn("requests were still running when the daemon stopped, and were cut off", "waited", server.StopTimeout, "err", err)
		return nil
	}
	return err
}
