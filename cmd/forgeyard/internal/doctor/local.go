// This file implements the checks of `doctor --local` that concern the daemon of this machine: does it run, and does it reach the others?

package doctor

import (
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

const (
	codeNotRunning = "FY-CHECK-037"
	codeCutOff     = "FY-CHECK-038"
)

// LocalDaemon holds the response from the admin socket of this machine's daemon.
type LocalDaemon struct {
	Status health.ClusterStatus
	Error  string // Error explains why there is no status.
	HasRun bool   // the data directory shows an earlier start
}

// WithDaemon adds the checks of the machine's daemon to the report of ExamineLocal.
func WithDaemon(r diagnosis.Report, d LocalDaemon) diagnosis.Report {
	for _, c := range d.checks(r.ObservedName) {
		r.Checks = append(r.Checks, c.run(Input{}))
	}
	causeFirst(r, diagnosis.Storage, diagnosis.Certificates, diagnosis.Network, diagnosis.Nodes)
	return r
}

func (d LocalDaemon) checks(name string) []check {
	silent := func(Input) string {
		if d.Error != "" {
			return "the daemon did not answer"
		}
		return ""
	}
	return []check{
		{id: "daemon", category: diagnosis.Nodes, find: func(Input) []health.Finding { return d.running(name) }},
		{id: "peers", category: diagnosis.Network, skip: silent, find: func(Input) []health.Finding { return d.cutOff(name) }},
		{id: "own-state", category: diagnosis.Nodes, skip: silent, find: func(Input) []health.Finding { return d.own() }},
	}
}

func (d LocalDaemon) running(name string) []health.Finding {
	switch {
	case d.Error == "":
		return nil
	case !d.HasRun:
		return []health.Finding{{Code: codeNotRunning, Severity: note, Subject: name, Summary: name + ": the daemon has never been started here"}}
	}
	return []health.Finding{{
		Code: codeNotRunning, Severity: failure, Subject: name, Summary: name + ": the daemon does not run, or does not answer", Evidence: d.Error,
		Fix: "read the end of its log, and start it: journalctl -u forgeyard -e; systemctl restart forgeyard",
	}}
}

func (d LocalDaemon) cutOff(name string) []health.Finding {
	s := d.Status
	if s.Headline != health.NoQuorum && s.Headline != health.Unknown {
		return nil
	}
	return []health.Finding{{
		Code: codeCutOff, Severity: failure, Subject: name, Summary: name + ": the daemon runs, but is cut off from the other voters, or they are down",
		Evidence: strings.Join(s.Reasons, "; "), Fix: "if the others run, allow UDP between the cluster addresses both ways: forgeyard cluster members -o wide",
	}}
}

// own returns those findings in the cluster status that concern this node.
func (d LocalDaemon) own() []health.Finding {
	s := d.Status
	return slices.DeleteFunc(slices.Clone(s.Findings), func(f health.Finding) bool {
		if f.Code == health.CodePostgresMissing {
			return !slices.Contains(s.PostgreSQL.Missing, s.ObservedName)
		}
		return f.Subject != s.ObservedName || f.Code == health.CodeCannotTell
	})
}
