// This file determines the state of an environment's domains.

package judge

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// domainPatience is how long a new domain may wait for its hosts to serve it before doctor reports it.
	domainPatience = 2 * time.Minute
	timeLayout     = "2006-01-02 15:04 UTC"
)

// DomainStates returns the status of each of the environment's domains.
func (p Place) DomainStates() (list []model.Domain) {
	for _, d := range p.Domains {
		doc := model.Domain{Name: d.Name, Environment: p.Name, TLS: d.TLS, Certificate: d.Certificate, NextOrder: d.Issuance.RenewAt}
		if d.Issuance.RetryAt.After(doc.NextOrder) {
			doc.NextOrder = d.Issuance.RetryAt
		}
		doc.State, doc.Detail = p.domainState(d)
		list = append(list, doc)
	}
	return list
}

func (p Place) domainState(d record.Domain) (model.DomainState, string) {
	serving, behind := p.DomainHosts(p.Environment)
	c, failure := d.Certificate, ""
	if s := d.Issuance; s.Error != "" {
		failure = fmt.Sprintf("%s; the next try is at %s", s.Error, s.RetryAt.UTC().Format(timeLayout))
	}
	renew := cmp.Or(failure, "check the daemons' setting acme, and that its hosts are present")
	if d.TLS == model.TLSOwn {
		renew = "store one with: forgeyard domain set " + d.Name + " --cert FILE --key FILE"
	}
	stuck := ""
	for _, host := range behind {
		if why := p.Reports[host].DomainProblem; why != "" {
			stuck = host + ": " + why
		}
	}
	newer := p.keepNewer(d.Name, serving)
	switch {
	case len(newer) > 0 && stuck == "" && (len(newer) == len(serving) || c != nil && p.Now.Before(c.NotAfter)):
		return model.DomainWarning, fmt.Sprintf("%s: a newer certificate than the database has is kept and served, as after a restore; %s",
			record.Names(newer), renew)
	case len(serving)+len(behind) == 0 && !p.Serves() && !p.IsConsole():
		return model.DomainWaiting, "no host has the environment yet; deploy a release"
	case c == nil && (d.TLS == model.TLSOwn || d.Issuance.Alarm):
		return model.DomainFailing, "it has no certificate: " + renew
	case c != nil && p.Now.After(c.NotAfter):
		return model.DomainFailing, "its certificate has expired: " + renew
	case stuck != "":
		return model.DomainFailing, stuck
	case c != nil && (d.Issuance.Alarm || d.ExpiresSoon(p.Now)):
		return model.DomainWarning, fmt.Sprintf("its certificate expires at %s: %s", c.NotAfter.UTC().Format(timeLayout), renew)
	case len(behind) > 0:
		return model.DomainWaiting, "waiting for " + record.Names(behind)
	case len(serving) == 0 && p.AnyUnknown():
		return model.DomainWaiting, "the state of its hosts is unknown"
	case len(serving) == 0:
		return model.DomainWaiting, "none of its hosts is present"
	case c == nil && d.TLS == model.TLSAuto && p.Now.Sub(d.Since) > domainPatience && d.Issuance.Order == "":
		return model.DomainFailing, "it has no certificate: " + renew
	case c == nil && d.TLS == model.TLSAuto:
		return model.DomainWaiting, cmp.Or(failure, "waiting for the certificate authority")
	case p.Serves() && p.Live.Revision.Kind() != model.HTTP && len(p.Live.Revision.Service.Static) == 0:
		return model.DomainFailing, "the live revision gets no requests; deploy again: forgeyard env deploy " + p.Name
	}
	return model.DomainReady, ""
}

// keepNewer returns the hosts that serve a domain with a newer certificate than the one in a restored database.
func (p Place) keepNewer(name string, hosts []string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(host string) bool {
		return !slices.Contains(strings.Fields(p.Reports[host].NewerCertificates), name)
	})
}

// certificateTopic returns the Topic under which problems with a domain's uploaded certificate (`tls: own`) are grouped into
// one alarm. It returns "" if the domain has no such certificate. Domains that share a wildcard certificate get the same Topic.
func certificateTopic(d record.Domain) Topic {
	if d.TLS != model.TLSOwn || d.Certificate == nil {
		return ""
	}
	return TopicCertificate + Topic(d.Certificate.Name)
}

// domainCodes maps each domain state that doctor reports to the code of its finding.
var domainCodes = map[model.DomainState]string{model.DomainFailing: CodeDomainFailing, model.DomainWarning: CodeDomainWarning}

func (p Place) judgeDomains(j *Judgement) {
	for _, d := range p.Domains {
		state, detail := p.domainState(d)
		problem := Problem{Code: domainCodes[state], About: d.Name, Detail: d.Name + ": " + detail}
		switch topic := certificateTopic(d); {
		case problem.Code == "":
			continue
		case !p.live():
		case topic != "" && d.ExpiresSoon(p.Now):
			problem.Topic = topic
		case d.Issuance.Alarm && d.Certificate == nil: // the issuer has already sent a notification
		case state == model.DomainFailing:
			problem.Topic = TopicService
		}
		j.add(problem)
	}
}
