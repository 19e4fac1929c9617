// This file decides which environment may use a domain name, and exports the expiry of certificates as a metric.

package api

import (
	"cmp"
	"context"
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/judge"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	uniqueViolation = "23505"
	minute          = "2006-01-02 15:04 UTC"
)

// nameFor returns an environment's name if the caller may read that environment, and a neutral phrase otherwise.
func nameFor(ctx context.Context, environment string) string {
	if environment == wire.ConsoleSite {
		return "the console"
	}
	if access.CallerOf(ctx).MayOn(access.EnvRead, environment) {
		return environment
	}
	return "another environment"
}

// consoleState returns the status of the console's public domain name. The snapshot s must contain all environments.
func (a API) consoleState(s record.Snapshot) model.Domain {
	return judge.Console(s, a.Console)
}

// checkDomains refuses settings whose domains could not be served, or whose `listen` takes the HTTP or HTTPS port on which domains are served.
func (a API) checkDomains(ctx context.Context, settings model.Settings) error {
	if !settings.Public() {
		return nil
	}
	s, err := a.read(ctx, "")
	if err != nil {
		return err
	}
	if len(settings.Domains) == 0 {
		return checkPorts(ctx, s, settings)
	}
	if cmp.Or(settings.TLS, model.TLSAuto) == model.TLSAuto {
		if i := slices.IndexFunc(settings.Domains, func(name string) bool { return !model.IsLocal(name) }); i >= 0 && !a.ACME {
			return model.ErrDomain.Because("%s needs a certificate, and the fleet has no ACME account", settings.Domains[i]).
				Hinted(
					`add acme: (email: "you@example.org", directory: "https://acme-v02.api.letsencrypt.org/directory") ` +
						`to the daemons' settings, or write tls: own or tls: none; on one server, repeat init --server with --acme-email`)
		}
		if err := a.haveKey(); err != nil {
			return err
		}
	}
	if err := requireReadable(ctx, s, settings.Name); err != nil {
		return err
	}
	if err := a.checkOwners(ctx, s, settings); err != nil {
		return err
	}
	return checkPorts(ctx, s, settings)
}

func (a API) haveKey() error {
	if a.Vault == nil {
		return model.ErrNotAvailable.Because("this daemon stores no secrets, so it cannot keep certificates")
	}
	return a.Vault.CanStore()
}

// checkOwners refuses a domain that another environment owns. A caller who may manage only some environments also
// cannot add a domain that is covered by a stored certificate, or by the wildcard domain of someone else's environment.
func (a API) checkOwners(ctx context.Context, s record.Snapshot, settings model.Settings) error {
	owners := map[string]record.Domain{}
	for _, e := range s.Sites() {
		for _, d := range e.Domains {
			owners[d.Name] = d
		}
	}
	own, err := a.ownCertificates(ctx)
	who := access.CallerOf(ctx)
	for _, name := range settings.Domains {
		had, wide := owners[name], owners[model.Wildcard(name)].Environment
		getsKey := settings.TLS == model.TLSOwn && had.TLS != model.TLSOwn &&
			slices.ContainsFunc(own, func(c model.Certificate) bool { return c.Name == name || c.Name == model.Wildcard(name) })
		switch {
		case had.Environment == wire.ConsoleSite, had.Environment == "" && name == a.Console:
			return model.ErrDomain.Because("%s is the name of the fleet's console", name).
				Hinted("give the application another domain; on the same domain, its pages could act as anyone who is signed in to the console")
		case had.Environment != "" && had.Environment != settings.Name:
			return model.ErrDomain.Because("%s belongs to %s", name, nameFor(ctx, had.Environment)).Hinted("take it out of that environment's domains first")
		case who.May(access.EnvManage):
		case getsKey, had.Environment == "" && wide != "" && !who.MayOn(access.EnvManage, wide):
			return access.ErrDenied.Because("%s is covered by a stored certificate or by another environment's wildcard", name).
				Hinted("ask an admin to add the domain")
		}
	}
	return err
}

func checkPorts(ctx context.Context, s record.Snapshot, settings model.Settings) error {
	for _, h := range s.Hosts {
		if !h.Carries(settings.Hosts) {
			continue
		}
		ports, named := wire.PortsOf(h), len(settings.Domains) > 0
		clash := func(listener, listen, namer string) error {
			return model.ErrDomain.Because("on %s, the listen address %s of %s uses a port that the domains of %s need", h.Name, listen, listener, namer).
				Hinted("choose another `listen` address, or use `domains` instead; the old port is closed by the next rollout")
		}
		if named && ports.Takes(settings.Listen) {
			return clash(settings.Name, settings.Listen, settings.Name)
		}
		if s.ConsoleName() != "" && s.Console.Orders[h.Name].Wanted.Domains != "" && ports.Takes(settings.Listen) {
			return clash(settings.Name, settings.Listen, nameFor(ctx, wire.ConsoleSite))
		}
		for _, e := range s.Environments {
			if e.Name == settings.Name || !uses(e, h) {
				continue
			}
			theirs := e.Settings.Listen
			if e.Serves() && ports.Takes(e.Live.Revision.Listen) {
				theirs = e.Live.Revision.Listen
			}
			if named && ports.Takes(theirs) {
				return clash(nameFor(ctx, e.Name), theirs, settings.Name)
			} else if len(e.Domains) > 0 && ports.Takes(settings.Listen) {
				return clash(settings.Name, settings.Listen, nameFor(ctx, e.Name))
			}
		}
	}
	return nil
}

var expiryMetric = prometheus.NewDesc("forgeyard_certificate_expiry_timestamp_seconds",
	"When the certificate of a domain expires; only on the coordinator.", []string{"domain"}, nil)

func collectExpiry(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, e := range s.Sites() {
		for _, d := range e.Domains {
			if d.Certificate != nil {
				out <- prometheus.MustNewConstMetric(expiryMetric, prometheus.GaugeValue, float64(d.Certificate.NotAfter.Unix()), d.Name)
			}
		}
	}
}
