// This file implements forgeyard cluster status, members and roles.

package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/client"
)

func (a *app) clusterCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{Use: "cluster", Short: "See and change the fleet of daemons"})
	c.AddCommand(a.statusCommand(), a.membersCommand(), a.versionsCommand(), a.rolesCommand(), a.addCommand(), a.promoteCommand())
	c.AddCommand(a.doctorCommand(), a.clusterWhyCommand(), a.whatIfCommand(), a.canStopCommand(), a.clusterHistoryCommand())
	c.AddCommand(a.operationCommands()...)
	c.AddCommand(a.recoverCommand(), a.snapshotCommand())
	return c
}

func (a *app) statusCommand() *cobra.Command {
	var watch, strict bool
	c := &cobra.Command{
		Use: "status", Short: "Show leader, quorum, roles and what is wrong", Args: shell.NoArguments,
		Long: "Show leader, quorum, roles and what is wrong. Exits 4 when there is no quorum, and with --strict 3 when\n" +
			"the fleet is degraded. With --watch the screen is redrawn in place; in a pipe each change is one line of JSON.",
		Example: "  forgeyard cluster status\n  forgeyard cluster status --watch\n  forgeyard cluster status -o json --strict",
		RunE: func(c *cobra.Command, _ []string) error {
			if watch {
				return a.Watch(c.Context(), a.fetchStatus)
			}
			s, err := a.BestStatus(c.Context())
			if err != nil {
				return err
			}
			if err := a.Print(fleetStatusResult(s)); err != nil {
				return err
			}
			return statusVerdict(s.ClusterStatus, strict)
		},
	}
	c.Flags().BoolVarP(&watch, "watch", "w", false, "follow changes until Ctrl-C")
	c.Flags().BoolVar(&strict, "strict", false, "exit 3 when degraded")
	return c
}

func statusVerdict(s health.ClusterStatus, strict bool) error {
	switch s.Headline {
	case health.NoQuorum, health.Unknown:
		return shell.Verdict{Code: shell.ExitUnhealthy}
	case health.Degraded:
		if strict {
			return shell.Verdict{Code: shell.ExitDegraded}
		}
	}
	return nil
}

func (a *app) status(ctx context.Context) (s health.ClusterStatus, err error) {
	return shell.Call(ctx, a.App, (*client.Client).ClusterStatus)
}

func (a *app) fetchStatus(ctx context.Context) (any, func(*shell.Painter), error) {
	s, err := a.BestStatus(ctx)
	return s, fleetStatusResult(s).Draw, err
}

func fleetStatusResult(s shell.FleetStatus) shell.Result {
	r := statusResult(s.ClusterStatus).With(s)
	r.Doc = s
	return r
}

func statusResult(s health.ClusterStatus) shell.Result {
	names := []string{"cluster/" + s.ClusterName}
	return shell.Result{Doc: s, Names: names, Draw: func(p *shell.Painter) {
		drawOutages(p, s.Findings)
		p.Prose("%s - %s", headlineCell(p, s.Headline), s.Summarize())
		facts := [][2]string{
			{"cluster", fmt.Sprintf("%s  %s", s.ClusterName, s.ClusterID)},
			{"leader", leaderText(s)},
			{"voters", votersText(s.Quorum)},
			{"raft", fmt.Sprintf("term %d, applied index %d, generation %d", s.Term, s.AppliedIndex, s.Generation)},
			{"roles", fmt.Sprintf("%d of %d active", s.Roles.Active, s.Roles.Runnable)},
			{"postgres", postgresText(s.PostgreSQL)},
			{"maintenance", s.Maintenance.Describe()},
		}
		if s.BackupAge > 0 {
			facts = append(facts, [2]string{"last backup", shell.Ago(s.BackupAge)})
		}
		for _, f := range facts {
			p.Hanging(15, "  %-12s %s", f[0], f[1])
		}
		p.Line("")
		drawMembers(p, s.Members, s.Reasons)
		if offered, _ := splitRunnable(s.RoleRows); len(offered) > 0 {
			p.Line("")
			drawRoles(p, offered)
		}
		for _, n := range s.Notes {
			p.Prose("note: %s", n)
		}
		drawProvenance(p, s.Provenance)
		drawProblem(p, s.Reasons, s.Hint)
		if i := slices.IndexFunc(s.Findings, func(f health.Finding) bool { return f.Fix != "" }); i >= 0 {
			p.Prose("fix: %s (%s)", s.Findings[i].Fix, s.Findings[i].Code)
		}
	}}
}

func headlineCell(p *shell.Painter, h health.Headline) shell.Cell {
	switch h {
	case health.Healthy:
		return p.Good(string(h))
	case health.Degraded:
		return p.Warn(string(h))
	}
	return p.Bad(string(h))
}

func votersText(q health.QuorumStatus) string {
	if q.VotersHealthy < 0 {
		return fmt.Sprintf("%d configured, %d needed; this node cannot tell how many are up", q.VotersTotal, q.Needed)
	}
	return fmt.Sprintf("%d of %d healthy, %d needed", q.VotersHealthy, q.VotersTotal, q.Needed)
}

func leaderText(s health.ClusterStatus) string {
	if s.Leader.Node.IsZero() {
		return "none known"
	}
	if s.Headline == health.Unknown {
		return "not confirmed; the last one known is " + s.Leader.Name
	}
	return fmt.Sprintf("%s for %s", s.Leader.Name, shell.Span(s.Leader.SinceMS))
}

func postgresText(s health.PostgresStatus) string {
	var parts []string
	if len(s.Writable) > 0 {
		parts = append(parts, "writable from "+strings.Join(s.Writable, ", "))
	}
	if len(s.Missing) > 0 {
		parts = append(parts, "NOT from "+strings.Join(s.Missing, ", "))
	}
	if len(parts) == 0 {
		return "unknown"
	}
	return strings.Join(parts, "; ")
}

// drawProblem says why the headline is not HEALTHY and what to do. It comes last, where the user looks first.
func drawProblem(p *shell.Painter, reasons []string, hint string) {
	for _, r := range reasons {
		p.Prose("why: %s", r)
	}
	if hint != "" {
		p.Prose("now: %s", hint)
	}
}

// drawBanner prints a warning that the following output may be outdated, if the cluster has no quorum or its state is unknown.
func drawBanner(p *shell.Painter, h health.Headline) {
	if h == health.NoQuorum || h == health.Unknown {
		p.Prose("%s - this is one node's last known state, which may be outdated", p.Bad(string(h)))
	}
}

// drawProvenance prints which daemon answered, and how fresh its data is.
func drawProvenance(p *shell.Painter, v health.Provenance) {
	age := "never confirmed"
	if v.FreshnessMS >= 0 {
		age = shell.Span(v.FreshnessMS) + " old"
	}
	as := v.As
	if as == "none" || as == "" {
		as = "no leader known"
	}
	p.Prose("as seen by %s (%s), read: %s, %s", v.ObservedName, as, string(v.Read), age)
}

func (a *app) membersCommand() *cobra.Command {
	return &cobra.Command{
		Use: "members", Short: "List every member, reachable or not", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, views, err := shell.CallBest(c.Context(), a.App, (*client.Client).Members)
			if err != nil {
				return err
			}
			var names []string
			for _, m := range l.Members {
				names = append(names, "member/"+m.Name)
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
				drawBanner(p, l.Headline)
				drawMembers(p, l.Members, l.Reasons)
				drawSkew(p, a.skew(c.Context()))
				drawProvenance(p, l.Provenance)
				drawProblem(p, l.Reasons, "")
				p.OtherViews(views)
			}})
		},
	}
}

// drawMembers draws the table of members. `told` lists the reasons that are already shown elsewhere. In a narrow
// terminal, the REASON column is dropped first and printed on separate lines, so that the health columns still fit.
func drawMembers(p *shell.Painter, rows []health.MemberRow, told []string) {
	cols := []shell.Column{
		{Head: "NAME"}, {Head: "STATE"}, {Head: "ROLE"}, {Head: "HEALTH"}, {Head: "LAG", Drop: 1}, {Head: "LAST CONTACT"},
		{Head: "POSTGRES", Drop: 2}, {Head: "VERSION", Drop: 3}, {Head: "REASON", Drop: 4}, {Head: "ID", Wide: true},
		{Head: "ADDR", Wide: true}, {Head: "AGENTS", Wide: true}, {Head: "PROTOCOL", Wide: true},
	}
	var out [][]shell.Cell
	for _, m := range rows {
		name, role := m.Name, strings.ToLower(m.Role.String())
		if m.Self {
			name += "*"
		}
		if m.Leader && m.Health == health.MemberHealthy {
			role = "leader"
		}
		state := strings.ToLower(m.State.String())
		if m.State == fsm.Active {
			state = "member" // Show "member", because users would read "active" as "alive".
		}
		row := shell.Cells(name, state, role)
		row = append(row, memberHealthCell(p, m.Health))
		row = append(row, shell.Cells(shell.Amount(m.LagEntries), shell.Ago(m.ContactMS), shell.YesNo(m.PGWritable), m.Build, m.Reason,
			m.Node.String(), string(m.Endpoint), string(m.Agents), fmt.Sprintf("%d-%d", m.Protocol.Min, m.Protocol.Max))...)
		out = append(out, row)
	}
	if slices.Contains(p.Table(cols, out), "REASON") {
		return
	}
	for _, m := range rows {
		tells := func(r string) bool { // Match the member's name only as a whole word.
			return strings.Contains(" "+r, " "+m.Name+" is ") && strings.Contains(r, m.Reason)
		}
		if m.Reason != "" && !slices.ContainsFunc(told, tells) {
			p.Hanging(2, "%s: %s", m.Name, m.Reason)
		}
	}
}

func memberHealthCell(p *shell.Painter, h health.MemberHealth) shell.Cell {
	switch h {
	case health.MemberHealthy:
		return p.Good(string(h))
	case health.MemberUnreachable:
		return p.Bad(string(h))
	}
	return p.Warn(string(h))
}

func (a *app) rolesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "roles", Short: "List the coordinated roles, their owners, and why", Args: shell.NoArguments,
		RunE: func(c *cobra.Command, _ []string) error {
			l, views, err := shell.CallBest(c.Context(), a.App, (*client.Client).Roles)
			if err != nil {
				return err
			}
			var names []string
			for _, r := range l.Roles {
				names = append(names, "role/"+r.Role.String())
			}
			return a.Print(shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
				drawBanner(p, l.Headline)
				offered, others := splitRunnable(l.Roles)
				drawRoles(p, offered)
				if len(others) > 0 {
					p.Prose("not offered by any member: %s", strings.Join(others, ", "))
				}
				drawProvenance(p, l.Provenance)
				p.OtherViews(views)
			}})
		},
	}
}

// splitRunnable splits the roles into those that some member can run, and the names of those that no member can run.
func splitRunnable(rows []health.RoleRow) (offered []health.RoleRow, others []string) {
	for _, r := range rows {
		if !r.Unregistered {
			offered = append(offered, r)
		} else {
			others = append(others, r.Name())
		}
	}
	return offered, others
}

func drawRoles(p *shell.Painter, rows []health.RoleRow) {
	cols := []shell.Column{
		{Head: "ROLE"}, {Head: "OWNER"}, {Head: "EPOCH"}, {Head: "OWNED", Drop: 3}, {Head: "FENCE", Drop: 3}, {Head: "ACTIVE"},
		{Head: "WHY", Drop: 1}, {Head: "LAST RELEASE", Wide: true}, {Head: "BACKOFF", Wide: true}, {Head: "INCARNATION", Wide: true},
	}
	var out [][]shell.Cell
	for _, r := range rows {
		row := shell.Cells(r.Name(), r.OwnerName, fmt.Sprint(uint64(r.Epoch)))
		row = append(row, factCell(p, r.Owned), fenceCell(p, r.Fenced), factCell(p, r.Active))
		row = append(row, shell.Cells(r.Why, releaseText(r.LastRelease), backoffText(r.Backoff), incarnation(r.Incarnation))...)
		out = append(out, row)
	}
	if slices.Contains(p.Table(cols, out), "WHY") {
		return
	}
	for _, r := range rows { // Print the reasons on their own lines, so that a narrow terminal does not hide why a role is inactive.
		if r.Failure != "" || r.Active != health.Yes && r.Why != "" {
			p.Hanging(2, "%s: %s", r.Name(), r.Why)
		}
	}
}

func incarnation(id fsm.IncarnationID) string {
	if id.IsZero() {
		return ""
	}
	return id.String()
}

func factCell(p *shell.Painter, f health.Fact) shell.Cell {
	switch f {
	case health.Yes:
		return p.Good(string(f))
	case health.No:
		return p.Bad(string(f))
	}
	return p.Warn(string(f))
}

// fenceCell formats the state of a role's database fence. It avoids the word "fenced", which in errors means that a write was refused.
func fenceCell(p *shell.Painter, f health.Fact) shell.Cell {
	c := factCell(p, f)
	if f == health.Yes {
		c.Text = "held"
	} else if f == health.No {
		c.Text = "none"
	}
	return c
}

func releaseText(r *fsm.Release) string {
	if r == nil {
		return ""
	}
	return fmt.Sprintf("epoch %d %s: %s", r.Epoch, r.Code, r.Reason)
}

func backoffText(rows []health.BackoffRow) string {
	parts := make([]string, len(rows))
	for i, b := range rows {
		parts[i] = fmt.Sprintf("%s %s", b.Name, shell.Span(b.LeftMS))
	}
	return strings.Join(parts, ", ")
}
