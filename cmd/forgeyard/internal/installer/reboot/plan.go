// This file decides in which order machines are rebooted, and whether the fleet can spare one.

package reboot

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// target is a machine that is to be rebooted.
type target struct {
	plan.Machine
	Local    bool             // Local reports that the command runs on this machine.
	Forecast diagnosis.WhatIf // Forecast is the answer of cluster whatif for the loss of the machine.
	Accepted []outage         // Accepted lists the outages of the first forecast, which the operator confirms.
	// Searched reports that the machine itself was asked for the addresses that the daemons could not place.
	Searched bool
}

// outage is a part of the fleet that does not work while a machine reboots.
type outage struct {
	Name   string
	Reason string
}

// checkMachines returns an error if a machine must not be rebooted, for example because it is
// unreachable or was not installed from this fleet's folder.
func checkMachines(machines []plan.Machine) error {
	for _, m := range machines {
		if cause, advice := m.Obstacle(); cause != "" {
			return plan.ErrBlocked.Because("no machine was rebooted: %s: %s. %s", m.Host, cause, advice)
		}
		if err := m.CheckRestart(); err != nil {
			return err
		}
		if !m.IsOurs() {
			return plan.ErrBlocked.Because("nothing was installed on %s from this fleet folder; no machine was rebooted", m.Host).
				Hinted("install it first with forgeyard fleet apply, or name the other machines")
		}
	}
	return nil
}

// schedule orders the machines, and lists their outages. The Raft leader and PostgreSQL's primary come late, so
// that each fails over only once. The local machine comes last, because rebooting it kills this command.
func schedule(reboots []target) (_ []target, err error) {
	reboots = slices.Clone(reboots)
	for i, r := range reboots {
		if reboots[i].Accepted, err = r.Outages(); err != nil {
			return nil, err
		}
	}
	rank := func(r target) int {
		switch {
		case r.Local:
			return 4
		case r.LosesPrimary():
			return 3
		case r.Standing == plan.Leader:
			return 2
		case r.Has(setup.Daemon):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(reboots, func(a, b target) int { return cmp.Compare(rank(a), rank(b)) })
	return reboots, nil
}

// LosesPrimary reports whether PostgreSQL's primary runs on the machine.
func (r target) LosesPrimary() bool {
	e := r.Forecast.Effects
	return e != nil && e.Replication != nil && e.Replication.LosesPrimary
}

// Outages lists what the reboot would interrupt, so that the operator can accept that. It returns an error instead if the
// outage is due to missing redundancy, such as another voter being down. The operator should restore the redundancy first.
func (r target) Outages() (outages []outage, err error) {
	w, e := r.Forecast, r.Forecast.Effects
	if !w.Allowed && w.Before.Voters > 1 {
		if w.Before.Voters == 2 {
			return nil, fmt.Errorf("%s; add a third daemon with forgeyard fleet add daemon MACHINE", w.Reason)
		}
		return nil, fmt.Errorf("%s; %s", w.Reason, w.Hint)
	}
	if !w.Allowed {
		outages = append(outages, outage{"the daemon", "it is the only voter, so no job starts and nothing is deployed"})
	}
	if e == nil {
		return append(outages, outage{unexamined, "the daemons have predicted only the effect on the quorum"}), nil
	}
	if e.Unexamined != "" {
		outages = append(outages, outage{unexamined, "the environments cannot be examined: " + e.Unexamined})
	}
	if e.PostgreSQL.Impact == diagnosis.ImpactDown {
		if e.Replication != nil && len(e.Replication.Missing) > 0 {
			return nil, fmt.Errorf("PostgreSQL would be down: %s; bring back the standby on %s first",
				e.PostgreSQL.Reason, strings.Join(e.Replication.Missing, " and "))
		}
		outages = append(outages, outage{"PostgreSQL", e.PostgreSQL.Reason})
	}
	if e.Store.Impact == diagnosis.ImpactDown {
		outages = append(outages, outage{"the artifact store", e.Store.Reason})
	}
	if e.PostgreSQL.Impact == diagnosis.ImpactUnknown && !r.Searched {
		outages = append(outages, outage{"possibly PostgreSQL", e.PostgreSQL.Reason})
	}
	if e.Store.Impact == diagnosis.ImpactUnknown && !r.Searched {
		outages = append(outages, outage{"possibly the artifact store", e.Store.Reason})
	}
	for _, env := range e.Environments {
		if env.Impact == diagnosis.ImpactDown || env.Impact == diagnosis.ImpactIndirect {
			outages = append(outages, outage{env.Name, env.Reason})
		}
	}
	return outages, nil
}

// unexamined is used as an outage's name when the daemons cannot tell which environments a reboot would stop.
const unexamined = "possibly an environment"

// CheckAccepted returns an error if the reboot would stop anything besides the accepted outages.
func (r target) CheckAccepted() error {
	outages, err := r.Outages()
	for _, o := range outages {
		if !slices.ContainsFunc(r.Accepted, func(a outage) bool { return a.Name == o.Name }) {
			return fmt.Errorf("the reboot would stop %s: %s", o.Name, o.Reason)
		}
	}
	return err
}
