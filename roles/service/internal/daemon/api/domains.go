// Domains: which environment may use a name, the state of each name, and doctor's findings about them.

package api

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// The codes of the findings.
const (
	CodeDomainFailing = "FY-DOMAIN-020"
	CodeDomainWarning = "FY-DOMAIN-021"
)

const (
	// domainPatience is how long a new name may wait for its hosts before that is a finding.
	domainPatience  = 2 * time.Minute
	uniqueViolation = "23505"
	minute          = "2006-01-02 15:04 UTC"
)

// nameFor returns an environment's name if the caller may read that environment, and a neutral phrase otherwise.
func nameFor(ctx context.Context, environment string) string {
	if access.CallerOf(ctx).MayOn(access.EnvRead, environment) {
		return environment
	}
	return "another environment"
}

// checkDomains refuses settings whose domains could not be served, or whose listen has a port of domains.
func (a API) checkDomains(ctx context.Context, settings model.Settings) error {
	if !settings.Public() {
		return nil
	}
	s, err := a.read(ctx, "")
	if err != nil || len(settings.Domains) == 0 {
		return cmp.Or(err, checkPorts(ctx, s, settings))
	}
	if err := cluster.RequireFeature(a.View().View, fsm.Feature4, "a domain"); err != nil {
		return err
	}
	present, _ := s.Select(settings.Hosts)
	if old := s.Incapable(present, []wire.Capability{wire.CanDomains}); old != "" {
		return model.ErrDomain.Because("%s", old)
	}
	if cmp.Or(settings.TLS, model.TLSAuto) == model.TLSAuto {
		if i := slices.IndexFunc(settings.Domains, func(name string) bool { return !model.IsLocal(name) }); i >= 0 && !a.ACME {
			return model.ErrDomain.Because("%s needs a certificate, and the fleet has no ACME account", settings.Domains[i]).
				Hinted(
					`add acme: (email: "you@example.org", directory: "https://acme-v02.api.letsencrypt.org/directory") ` +
						`to the daemons' settings, or write tls: own or tls: none`)
		}
		if err := a.haveKey(); err != nil {
			return err
		}
	}
	return cmp.Or(requireReadable(ctx, s, settings.Name), a.checkOwners(ctx, s, settings), checkPorts(ctx, s, settings))
}

func (a API) haveKey() error {
	if a.Vault == nil {
		return model.ErrNotAvailable.Because("this daemon stores no secrets, so it cannot keep certificates")
	}
	return a.Vault.CanStore()
}

// checkOwners also keeps a caller with a limited permission from taking a name, or a key, that a wildcard covers.
func (a API) checkOwners(ctx context.Context, s record.Snapshot, settings model.Settings) error {
	owners := map[string]record.Domain{}
	for _, e := range s.Environments {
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
			return model.ErrDomain.Because("on %s, the listen %s of %s has a port that the domains of %s need", h.Name, listen, listener, namer).
				Hinted("choose another listen, or replace it by domains; a listen is given up with the next deployment")
		}
		if named && ports.Takes(settings.Listen) {
			return clash(settings.Name, settings.Listen, settings.Name)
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

// domains describes the environment's names.
func (p place) domains() (list []model.Domain) {
	for _, d := range p.Domains {
		doc := model.Domain{Name: d.Name, Environment: p.Name, TLS: d.TLS, Certificate: d.Certificate, NextOrder: d.Issuance.RenewAt}
		if d.Issuance.RetryAt.After(doc.NextOrder) {
			doc.NextOrder = d.Issuance.RetryAt
		}
		doc.State, doc.Detail = p.judge(d)
		list = append(list, doc)
	}
	return list
}

func (p place) judge(d record.Domain) (model.DomainState, string) {
	serving, behind := p.DomainHosts(p.Environment)
	c, failure := d.Certificate, ""
	if s := d.Issuance; s.Error != "" {
		failure = fmt.Sprintf("%s; the next try is at %s", s.Error, s.RetryAt.UTC().Format(minute))
	}
	renew := cmp.Or(failure, "check the daemons' setting acme, and that its hosts are present")
	if d.TLS == model.TLSOwn {
		renew = "store one with: forgeyard domain set " + d.Name + " --cert FILE --key FILE"
	}
	stuck := ""
	for _, host := range behind {
		if why := cmp.Or(p.Incapable([]string{host}, []wire.Capability{wire.CanDomains}), p.Reports[host].DomainProblem); why != "" {
			stuck = host + ": " + why
		}
	}
	newer := p.keepNewer(d.Name, serving)
	switch {
	case len(newer) > 0 && stuck == "" && (len(newer) == len(serving) || c != nil && p.Now.Before(c.NotAfter)):
		return model.DomainWarning, fmt.Sprintf("%s: a newer certificate than the database has is kept and served, as after a restore; %s",
			record.Names(newer), renew)
	case len(serving)+len(behind) == 0 && !p.Serves():
		return model.DomainWaiting, "no host has the environment yet; deploy a release"
	case c == nil && (d.TLS == model.TLSOwn || d.Issuance.Alarm):
		return model.DomainFailing, "it has no certificate: " + renew
	case c != nil && p.Now.After(c.NotAfter):
		return model.DomainFailing, "its certificate has expired: " + renew
	case stuck != "":
		return model.DomainFailing, stuck
	case c != nil && (d.Issuance.Alarm || d.ExpiresSoon(p.Now)):
		return model.DomainWarning, fmt.Sprintf("its certificate expires at %s: %s", c.NotAfter.UTC().Format(minute), renew)
	case len(behind) > 0:
		return model.DomainWaiting, "waiting for " + record.Names(behind)
	case len(serving) == 0:
		return model.DomainWaiting, "none of its hosts is present"
	case c == nil && d.TLS == model.TLSAuto && p.Now.Sub(d.Since) > domainPatience && d.Issuance.Order == "":
		return model.DomainFailing, "it has no certificate: " + renew
	case c == nil && d.TLS == model.TLSAuto:
		return model.DomainWaiting, cmp.Or(failure, "waiting for the authority")
	case p.Serves() && p.Live.Revision.Kind() != model.HTTP && len(p.Live.Revision.Service.Static) == 0:
		return model.DomainFailing, "the live revision gets no requests; deploy again: forgeyard env deploy " + p.Name
	}
	return model.DomainReady, ""
}

// keepNewer returns the hosts that serve a name with a newer certificate than the one in a restored database.
func (p place) keepNewer(name string, hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
		return !slices.Contains(strings.Fields(p.Reports[host].NewerCertificates), name)
	})
}

// domainProblems passes the cases of the findings about domains to add.
func domainProblems(s record.Snapshot, add func(code, environment, format string, args ...any)) {
	codes := map[model.DomainState]string{model.DomainFailing: CodeDomainFailing, model.DomainWarning: CodeDomainWarning}
	for _, e := range s.Environments {
		for _, d := range (place{e, s}).domains() {
			if code := codes[d.State]; code != "" {
				add(code, e.Name, "%s: %s", d.Name, d.Detail)
			}
		}
	}
}

var expiryMetric = prometheus.NewDesc("forgeyard_certificate_expiry_timestamp_seconds",
	"When the certificate of a domain expires; only on the coordinator.", []string{"domain"}, nil)

func collectExpiry(s record.Snapshot, out chan<- prometheus.Metric) {
	for _, e := range s.Environments {
		for _, d := range e.Domains {
			if d.Certificate != nil {
				out <- prometheus.MustNewConstMetric(expiryMetric, prometheus.GaugeValue, float64(d.Certificate.NotAfter.Unix()), d.Name)
			}
		}
	}
}
