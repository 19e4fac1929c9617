// This file decides in which order machines are rebooted, and whether the fleet can spare one.

package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
)

// Reboot is a machine that is to be rebooted.
type Reboot struct {
	Machine
	Local    bool             // Local reports that the command runs on this machine.
	Forecast diagnosis.WhatIf // Forecast is the answer of cluster whatif for the loss of the machine.
}

// Outage is a part of the fleet that does not work while a machine reboots.
type Outage struct {
	Name   string
	Reason string
}

// CheckReboots returns an error if a machine must not be rebooted, for example because it is
// unreachable or was not installed from this fleet's folder.
func CheckReboots(machines []Machine) error {
	for _, m := range machines {
		if cause, advice := m.obstacle(); cause != "" {
			return ErrBlocked.Because("no machine was rebooted: %s: %s. %s", m.Host, cause, advice)
		}
		if err := m.checkRestart(); err != nil {
			return err
		}
		if !m.isOurs() {
			return ErrBlocked.Because("nothing was installed on %s from this fleet folder; no machine was rebooted", m.Host).
				Hinted("install it first with forgeyard fleet apply, or name the other machines")
		}
	}
	return nil
}

// checkRestart returns an error if the machine's daemon is running although its Raft log file was
// deleted. Once stopped, such a daemon could not start again.
func (m Machine) checkRestart() error {
	if m.State.LostLog && m.State.Runs(setup.DaemonUnit) {
		return ErrBlocked.Because("the daemon on %s could not start again, because its raft.db was deleted; no machine was changed", m.Host).
			Hinted("leave it running, and see: forgeyard explain FY-CHECK-073")
	}
	return nil
}

// SortReboots orders the machines for rebooting. The Raft leader and PostgreSQL's primary come late, so
// that each fails over only once. The local machine comes last, because rebooting it kills this command.
func SortReboots(reboots []Reboot) {
	rank := func(r Reboot) int {
		switch {
		case r.Local:
			return 4
		case r.LosesPrimary():
			return 3
		case r.Standing == Leader:
			return 2
		case r.Has(setup.Daemon):
			return 1
		}
		return 0
	}
	slices.SortStableFunc(reboots, func(a, b Reboot) int { return cmp.Compare(rank(a), rank(b)) })
}

// LosesPrimary reports whether PostgreSQL's primary runs on the machine.
func (r Reboot) LosesPrimary() bool {
	e := r.Forecast.Effects
	return e != nil && e.Replication != nil && e.Replication.LosesPrimary
}

// Outages lists what the reboot would interrupt, so that the operator can accept that. It returns an error instead if the
// outage is due to missing redundancy, such as another voter being down. The operator should restore the redundancy first.
func (r Reboot) Outages() (outages []Outage, err error) {
	w, e := r.Forecast, r.Forecast.Effects
	if !w.Allowed && w.Before.Voters > 1 {
		if w.Before.Voters == 2 {
			return nil, fmt.Errorf("%s; add a third daemon with forgeyard fleet add daemon MACHINE", w.Reason)
		}
		return nil, fmt.Errorf("%s; %s", w.Reason, w.Hint)
	}
	if !w.Allowed {
		outages = append(outages, Outage{"the daemon", "it is the only voter, so no job starts and nothing is deployed"})
	}
	if e == nil {
		return append(outages, Outage{unexamined, "the daemons run an older Forgeyard, which can predict only the effect on the quorum"}), nil
	}
	if e.Unexamined != "" {
		outages = append(outages, Outage{unexamined, "the environments cannot be examined: " + e.Unexamined})
	}
	if e.PostgreSQL.Impact == diagnosis.ImpactDown {
		if e.Replication != nil && len(e.Replication.Missing) > 0 {
			return nil, fmt.Errorf("PostgreSQL would be down: %s; bring back the standby on %s first",
				e.PostgreSQL.Reason, strings.Join(e.Replication.Missing, " and "))
		}
		outages = append(outages, Outage{"PostgreSQL", e.PostgreSQL.Reason})
	}
	if e.Store.Impact == diagnosis.ImpactDown {
		outages = append(outages, Outage{"the artifact store", e.Store.Reason})
	}
	for _, env := range e.Environments {
		if env.Impact == diagnosis.ImpactDown || env.Impact == diagnosis.ImpactIndirect {
			outages = append(outages, Outage{env.Name, env.Reason})
		}
	}
	return outages, nil
}

// unexamined is used as an Outage's name when the daemons cannot tell which environments a reboot would stop.
const unexamined = "possibly an environment"

// CheckAccepted returns an error if the reboot would stop anything besides the accepted outages.
func (r Reboot) CheckAccepted(accepted []Outage) error {
	outages, err := r.Outages()
	for _, o := range outages {
		if !slices.ContainsFunc(accepted, func(a Outage) bool { return a.Name == o.Name }) {
			return fmt.Errorf("the reboot would stop %s: %s", o.Name, o.Reason)
		}
	}
	return err
}
