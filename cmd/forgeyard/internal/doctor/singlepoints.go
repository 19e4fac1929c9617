// This file reports what would stop a fleet of three daemons if one machine were lost. The service module adds the notes about environments.

package doctor

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

const codeSinglePoint = "FY-CHECK-070"

func singlePoints(in Input) (found []health.Finding) {
	if !in.Settings.Installed || len(in.View.Members) < 3 {
		return nil
	}
	add := func(subject, what, evidence, fix string) {
		found = append(found, health.Finding{
			Code: codeSinglePoint, Severity: note, Subject: subject, Summary: what + " is a single point of failure", Evidence: evidence, Fix: fix,
		})
	}
	var postgres, store string
	if in.Database.Error == "" && in.Locations.Standbys.Count == 0 {
		postgres = "it reports no standby, although a managed server may have a hidden one"
	}
	if in.Settings.StoreDir != "" && in.Locations.Store != "" {
		store = "it is a directory on " + in.Locations.Store
	}
	var doubt string
	survey := Survey{Locations: in.Locations, Addresses: in.addresses(), Resolve: in.Resolve}
	for _, m := range in.View.Members {
		onPostgres, onStore := survey.effectsOf([]machine{survey.daemonMachine(m)}, in.View)
		switch onPostgres.Impact {
		case diagnosis.ImpactDown:
			postgres = onPostgres.Reason
		case diagnosis.ImpactUnknown:
			doubt = onPostgres.Reason
		}
		if onStore.Impact == diagnosis.ImpactDown {
			store = onStore.Reason
		}
	}
	// A silent daemon and a failed database have findings of their own.
	allAnswer := len(in.Silent) == 0 && in.Database.Error == ""
	if postgres == "" && doubt != "" && allAnswer {
		found = append(found, health.Finding{
			Code: codeSinglePoint, Severity: note, Subject: "postgresql", Evidence: doubt,
			Summary: "PostgreSQL may be a single point of failure",
			Fix:     "name its servers in the connection strings, each by an address that only its machine has",
		})
	}
	if postgres != "" && len(in.Locations.Standbys.Missing) == 0 { // A missing standby has a finding of its own.
		add("postgresql", "PostgreSQL", postgres, "use a server with failover, and name all its hosts in the connection strings")
	}
	if store != "" {
		add("store", "the artifact store", store, "move it into an S3 bucket that does not depend on one machine")
	}
	if agents := in.agentMachines(); len(agents) == 1 && len(in.Silent) == 0 {
		add("agents", "the only machine with an agent", "no job starts without "+agents[0], "forgeyard fleet add agent MACHINE")
	}
	return found
}

// agentMachines returns the names of the machines on which the connected agents run. A trusted agent's name is its machine's name plus a suffix.
func (in Input) agentMachines() (names []string) {
	for holder := range in.connected() {
		if name, isAgent := strings.CutPrefix(holder, "agent/"); isAgent {
			names = append(names, strings.TrimSuffix(name, "-trusted"))
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
