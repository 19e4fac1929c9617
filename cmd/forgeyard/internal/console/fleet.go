// This file loads what the pages about the fleet show.

package console

import (
	"context"
	"slices"
	"strconv"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/doctor"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

// history lists the cluster's changes, newest first. If some may be missing, Incomplete gives the reason.
type history struct {
	Changes    []diagnosis.Change
	Incomplete string
}

func (v *visit) history(subject string, limit int) history {
	h := readWith(v, v.console.api.History, client.HistoryFilter{Subject: subject, Limit: limit})
	slices.Reverse(h.Changes)
	return history{h.Changes, h.Incomplete}
}

func (v *visit) overview() any {
	report := v.report()
	var page struct {
		Findings, Notes []health.Finding
		Topology        topology
		Operations      []fsm.ExclusiveLease
		History         history
	}
	for _, f := range v.findings(report) {
		if f.Severity == health.SeverityNote {
			page.Notes = append(page.Notes, f)
		} else {
			page.Findings = append(page.Findings, f)
		}
	}
	page.Topology, page.Operations = drawTopology(v.status, report), v.console.cfg.Backend.View().Exclusive
	if len(v.status.PostgreSQL.Writable) > 0 { // Skip the history while PostgreSQL is down, so that the overview page still loads quickly.
		page.History = v.history("", 8)
	}
	return page
}

type memberCard struct {
	health.MemberRow
	Facts   *diagnosis.NodeFacts // nil if the member did not answer
	CanStop diagnosis.WhatIf
}

func (v *visit) memberCards() (cards []memberCard) {
	report, view := v.report(), v.console.cfg.Backend.View().View
	for _, m := range v.status.Members {
		card := memberCard{MemberRow: m, Facts: factsOf(v.status, report, m)}
		// The error is ignored. If the member was just removed, Lose returns the zero value, and the page says that the member cannot be stopped.
		card.CanStop, _ = doctor.Lose(v.status, view, []string{m.Node.String()})
		cards = append(cards, card)
	}
	return cards
}

// factsOf returns the facts that a member reported, or nil if it did not answer.
func factsOf(s health.ClusterStatus, report diagnosis.Report, m health.MemberRow) *diagnosis.NodeFacts {
	i := slices.IndexFunc(report.Nodes, func(n diagnosis.NodeFacts) bool { return n.Node == m.Node })
	if i < 0 || m.Health == health.MemberUnreachable {
		return nil
	}
	facts := report.Nodes[i]
	if m.Self { // For this node, use the cluster status, which is more recent than doctor's report.
		facts.Leader, facts.Term = s.Leader.Name, s.Term
	}
	return &facts
}

func (v *visit) members() any { return v.memberCards() }

func (v *visit) leadership() any {
	targets := slices.DeleteFunc(slices.Clone(v.status.Members), func(m health.MemberRow) bool {
		return m.Leader || m.Role != fsm.Voter || m.State != fsm.Active || m.Health != health.MemberHealthy
	})
	slices.SortStableFunc(targets, func(a, b health.MemberRow) int { return int(a.LagEntries - b.LagEntries) })
	return struct {
		Topology topology
		Targets  []health.MemberRow
		History  history
	}{drawTopology(v.status, v.report()), targets, v.history("leader", 30)}
}

func (v *visit) roles() any {
	var page struct {
		Timeline timeline
		History  history
		Why      *diagnosis.Why
	}
	page.History = v.history("role/", 48)
	page.Timeline = drawTimeline(v.status, page.History.Changes)
	if role := v.query("why"); role != "" {
		if why := readWith(v, v.console.api.WhyRole, role); why.Chain != nil {
			page.Why = &why
		}
	}
	return page
}

func (v *visit) quorum() any {
	page := struct {
		Lose   map[string]bool
		WhatIf *diagnosis.WhatIf
	}{Lose: map[string]bool{}}
	lose := v.request.URL.Query()["lose"]
	if len(lose) == 0 {
		return page
	}
	if w := readWith(v, v.console.api.WhatIf, lose); len(w.Lose) > 0 {
		page.WhatIf = &w
		for _, name := range w.Lose {
			page.Lose[name] = true
		}
	}
	return page
}

func (v *visit) lag() any {
	type row struct {
		health.MemberRow
		Lag, Contact sparkline
	}
	var rows []row
	for _, m := range v.status.Members {
		lag, contact := v.console.lag.lines(m.Node)
		rows = append(rows, row{m, lag, contact})
	}
	return rows
}

// actorNode is an actor with its children.
type actorNode struct {
	model.ActorInfo
	Name     string // the actor's path, relative to its parent
	Children []*actorNode
}

func (v *visit) actors() any {
	forest := read(v, func(ctx context.Context) (model.Forest, error) { return v.console.api.Actors(ctx, "", -1) })
	top := &actorNode{}
	byPath := map[string]*actorNode{"": top}
	for _, a := range forest.Actors { // The list has each parent before its children.
		node := &actorNode{ActorInfo: a, Name: strings.TrimPrefix(a.Path, a.Parent+"/")}
		parent, ok := byPath[a.Parent]
		if !ok {
			parent = top
		}
		parent.Children, byPath[a.Path] = append(parent.Children, node), node
	}
	for _, node := range byPath { // The table of roles says where the others run.
		node.Children = slices.DeleteFunc(node.Children, func(child *actorNode) bool {
			return child.Kind == model.KindRoleSupervisor && len(child.Children) == 0 && child.LastFailure == ""
		})
	}
	return struct {
		model.Forest
		Roots []*actorNode
	}{forest, top.Children}
}

func (v *visit) maintenance() any {
	return struct {
		Now     model.Maintenance
		History history
	}{read(v, v.console.api.Maintenance), v.history("maintenance", 20)}
}

func (v *visit) recovery() any {
	page := struct {
		Members  []memberCard
		Database []health.Finding
	}{Members: v.memberCards()}
	for _, f := range v.findings(v.report()) {
		if strings.HasPrefix(f.Code, "FY-DB-") {
			page.Database = append(page.Database, f)
		}
	}
	return page
}

func (v *visit) audit() any {
	before, _ := strconv.ParseInt(v.query("before"), 10, 64) // The error is ignored, because the first page has no such parameter.
	filter := client.AuditFilter{Actor: v.query("actor"), Action: v.query("action"), Before: before}
	return struct {
		model.AuditList
		Actor, Action string
	}{readWith(v, v.console.api.Audit, filter), v.query("actor"), v.query("action")}
}
