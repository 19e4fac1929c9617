// This file determines the state of the console's public name.

package judge

import (
	"fmt"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Console returns the status of the console's public domain name (the setting console.name). s must contain all
// environments.
func Console(s record.Snapshot, name string) model.Domain {
	doc := model.Domain{Name: name, TLS: model.TLSAuto, State: model.DomainFailing}
	switch owner := s.OwnerOf(name); {
	case owner == "":
		doc.State, doc.Detail = model.DomainWaiting, "waiting for the coordinator; every daemon needs the same setting console.name"
	case owner != wire.ConsoleSite:
		doc.Detail = fmt.Sprintf("the environment %s has this name; give the console another one in the setting console.name", owner)
	case len(s.Console.Orders) == 0 && s.Now.Sub(s.Console.Domains[0].Since) > patience:
		doc.Detail = "no host can serve it; a host needs an up-to-date keeper, and no environment there may listen on port 80 or 443"
	case len(s.Console.Domains[0].Daemons) == 0:
		doc.State, doc.Detail = model.DomainWaiting, "waiting for a daemon to tell the hosts its address"
	default:
		doc = Place{s.Console, s}.DomainStates()[0]
	}
	doc.Environment, doc.Console = "", true
	return doc
}

// WithConsole adds a problem to the summary if the console's public domain has one.
func (s Summary) WithConsole(d model.Domain) Summary {
	if code := domainCodes[d.State]; code != "" {
		return append(s, Problem{Code: code, About: d.Name, Detail: "the console at " + d.Name + ": " + d.Detail, Fix: "forgeyard domain list"})
	}
	return s
}
