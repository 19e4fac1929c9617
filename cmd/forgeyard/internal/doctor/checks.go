// This file contains the table of checks, and those that look at the cluster as a whole.

package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cluster/reconcile"
)

// These are the codes of the findings that cannot be derived from the cluster status alone.
const (
	codeBrokenLink      = "FY-CHECK-020"
	codeLeaderDisputed  = "FY-CHECK-021"
	codeClockSkew       = "FY-CHECK-022"
	codeUDPBuffer       = "FY-CHECK-023"
	codeNoFacts         = "FY-CHECK-024"
	codeVersionSkew     = "FY-CHECK-025"
	codeCertExpiry      = "FY-CHECK-026"
	codeCertUnusable    = "FY-CHECK-027"
	codeDisk            = "FY-CHECK-028"
	codeSnapshot        = "FY-CHECK-029"
	CodeContentStore    = "FY-CHECK-030"
	codeActor           = "FY-CHECK-031"
	CodeUnready         = "FY-CHECK-032"
	codeConfiguration   = "FY-CHECK-033"
	codePostgresVersion = "FY-CHECK-034"
	codeSchema          = "FY-CHECK-035"
	codeDurability      = "FY-CHECK-036"
	codeStoreSpace      = "FY-CHECK-049"
	codeNoRetention     = "FY-CHECK-051"
	codeStoreSlow       = "FY-CHECK-065"
	codeNobodyTold      = "FY-CHECK-052"
	codeConnections     = "FY-CHECK-072"
)

const (
	note    = health.SeverityNote
	warning = health.SeverityWarning
	failure = health.SeverityFailure
)

func checks() []check {
	return []check{
		{id: "quorum", category: diagnosis.Quorum, find: fromStatus(health.CodeNoQuorum, health.CodeCannotTell)},
		{id: "members-reachable", category: diagnosis.Quorum, find: unreachable},
		{id: "leader-agreed", category: diagnosis.Quorum, find: leaderAgreed},
		{id: "voter-count", category: diagnosis.Quorum, find: fromStatus(health.CodeVoterCount)},
		{id: "replication", category: diagnosis.Quorum, find: fromStatus(health.CodeLagging, health.CodeDiskFault)},
		{id: "member-states", category: diagnosis.Quorum, find: fromStatus(health.CodeMemberInTransit, health.CodeUnfit, health.CodeSick)},
		{id: "elections", category: diagnosis.Quorum, find: fromStatus(health.CodeElections, health.CodePatient)},

		{id: "links", category: diagnosis.Network, find: links},
		{id: "clocks", category: diagnosis.Network, find: eachNode(clockSkew)},
		{id: "udp-buffer", category: diagnosis.Network, local: true, find: udpBuffer},

		{id: "roles-active", category: diagnosis.Roles, skip: noQuorum, find: fromStatus(health.CodeRoleInactive)},
		{id: "role-owners", category: diagnosis.Roles, find: disputes(reconcile.RoleOwner)},
		{id: "exclusive-operations", category: diagnosis.Roles, find: disputes(reconcile.Exclusive)},
		{id: "maintenance", category: diagnosis.Roles, find: fromStatus(health.CodeMaintenanceOn)},
		{id: "jobs", category: diagnosis.Roles, skip: noDatabaseOrQuorum,
			find: fromStatus(health.CodeNoAgent, health.CodeNoAgentFits, health.CodeSchedulerRefused)},
		{id: "channels", category: diagnosis.Roles, skip: noDatabaseOrQuorum, find: fromStatus(health.CodeChannel)},
		{id: "actors", category: diagnosis.Roles, find: eachNode(troubledActors)},

		{id: "postgres-writable", category: diagnosis.Postgres, find: postgresWritable},
		{id: "postgres-version", category: diagnosis.Postgres, skip: noDatabase, find: postgresVersion},
		{id: "schema", category: diagnosis.Postgres, skip: noDatabase, find: schema},
		{id: "durability", category: diagnosis.Postgres, skip: noDatabase, find: durability},
		{id: "connections", category: diagnosis.Postgres, skip: noDatabase, find: connections},
		{id: "standbys", category: diagnosis.Postgres, find: standbys},
		{id: "epochs", category: diagnosis.Postgres, skip: noDatabaseOrQuorum,
			find: disputes(reconcile.Epochs, reconcile.Lock, reconcile.Dispatch, reconcile.Maintenance)},

		{id: "disk", category: diagnosis.Storage, local: true, find: dataDisks},
		{id: "snapshots", category: diagnosis.Storage, local: true, find: eachNode(snapshots)},
		{id: "content-store", category: diagnosis.Storage, find: contentStore},
		{id: "store-space", category: diagnosis.Storage, find: storeSpace},
		{id: "store-site", category: diagnosis.Storage, skip: noDatabaseOrQuorum, find: fromStatus(health.CodeStoreSite)},

		{id: "certificates", category: diagnosis.Certificates, local: true, find: certificates},

		{id: "configuration", category: diagnosis.Nodes, local: true, find: eachNode(configuration)},
		{id: "answers", category: diagnosis.Nodes, find: answers},
		{id: "readiness", category: diagnosis.Nodes, find: eachNode(readiness)},
		{id: "versions", category: diagnosis.Nodes, find: versions},
		{id: "single-points", category: diagnosis.Nodes, find: singlePoints},
		{id: "receivers", category: diagnosis.Nodes, find: receivers},
		{id: "modules", category: diagnosis.Nodes, find: moduleFindings, unfinished: modulesTimedOut},
	}
}

func noQuorum(in Input) string {
	if in.Status.Read != health.ReadQuorum {
		return "no quorum has confirmed this node's view"
	}
	return ""
}

func noDatabase(in Input) string {
	if in.Database.Error != "" {
		return "PostgreSQL did not answer"
	}
	return ""
}

// noDatabaseOrQuorum returns a reason to skip the checks that compare the database with the view.
// Without a quorum, the view may be stale, and the database may legitimately be ahead of it.
func noDatabaseOrQuorum(in Input) string {
	if why := noDatabase(in); why != "" {
		return why
	}
	return noQuorum(in)
}

func fromStatus(codes ...string) func(Input) []health.Finding {
	return func(in Input) []health.Finding {
		return slices.DeleteFunc(slices.Clone(in.Status.Findings), func(f health.Finding) bool { return !slices.Contains(codes, f.Code) })
	}
}

func disputes(kinds ...reconcile.Check) func(Input) []health.Finding {
	return func(in Input) (found []health.Finding) {
		for _, d := range in.Disputes {
			if !slices.Contains(kinds, d.Check) {
				continue
			}
			f := health.Finding{Code: d.Code, Severity: warning, Subject: d.Subject, Summary: d.Message, Fix: "if it lasts: forgeyard explain " + d.Code}
			if d.Check == reconcile.Epochs || d.Check == reconcile.RoleOwner {
				f.Severity, f.Fix = failure, "forgeyard explain "+d.Code
			}
			found = append(found, f)
		}
		return found
	}
}

// unreachable reports each unreachable member, and lists the nodes that cannot reach it. That list distinguishes a dead node from a network fault.
func unreachable(in Input) []health.Finding {
	found := fromStatus(health.CodeUnreachable)(in)
	for i, f := range found {
		var from []string
		for _, n := range in.Nodes {
			if _, fails := n.CannotReach[f.Subject]; fails {
				from = append(from, n.Name)
			}
		}
		if len(from) > 1 {
			found[i].Evidence += "; not reached from " + strings.Join(from, " nor from ")
		}
	}
	return found
}

// links finds pairs of running nodes that cannot reach each other.
func links(in Input) (found []health.Finding) {
	for _, n := range in.Nodes {
		for _, other := range slices.Sorted(maps.Keys(n.CannotReach)) {
			if in.alive(other) {
				found = append(found, health.Finding{
					Code: codeBrokenLink, Severity: warning, Subject: n.Name, Evidence: n.CannotReach[other],
					Summary: fmt.Sprintf("%s does not reach %s, although other nodes do", n.Name, other),
					Fix:     "allow UDP between their cluster addresses both ways, in packets of up to 1,452 bytes: forgeyard cluster members -o wide",
				})
			}
		}
	}
	return found
}

func (in Input) alive(name string) bool {
	return slices.ContainsFunc(in.Nodes, func(n diagnosis.NodeFacts) bool { return n.Name == name }) ||
		slices.ContainsFunc(in.Status.Members, func(m health.MemberRow) bool { return m.Name == name && m.Health == health.MemberHealthy })
}

func leaderAgreed(in Input) []health.Finding {
	leaders := map[string]bool{}
	var views []string
	for _, n := range in.Nodes {
		leaders[n.Leader] = true
		leader := n.Leader
		if leader == "" {
			leader = "nobody"
		}
		views = append(views, fmt.Sprintf("%s follows %s in term %d", n.Name, leader, n.Term))
	}
	if len(leaders) < 2 {
		return nil
	}
	return []health.Finding{{
		Code: codeLeaderDisputed, Severity: warning, Summary: "the nodes do not agree on the leader", Evidence: strings.Join(views, "; "),
		Fix: "if this persists after an election: forgeyard cluster doctor --category network",
	}}
}

// answers returns a warning for each live cluster member that could not be checked because it did not respond to doctor.
func answers(in Input) (found []health.Finding) {
	for _, name := range slices.Sorted(maps.Keys(in.Silent)) {
		if in.alive(name) {
			found = append(found, health.Finding{
				Code: codeNoFacts, Severity: warning, Subject: name, Summary: name + " did not describe itself, so it was not checked",
				Evidence: in.Silent[name], Fix: "on " + name + ": forgeyard cluster doctor --local",
			})
		}
	}
	return found
}

func versions(in Input) []health.Finding {
	builds := map[string][]string{}
	for _, m := range in.Status.Members {
		builds[m.Build] = append(builds[m.Build], m.Name)
	}
	if len(builds) < 2 {
		return nil
	}
	var parts []string
	for _, build := range slices.Sorted(maps.Keys(builds)) {
		parts = append(parts, build+" on "+strings.Join(builds[build], ", "))
	}
	return []health.Finding{{
		Code: codeVersionSkew, Severity: warning, Summary: fmt.Sprintf("the members run %d different builds", len(builds)),
		Evidence: strings.Join(parts, "; "), Fix: "finish the upgrade; to see the remaining members: forgeyard cluster members",
	}}
}

// moduleFindings collects the findings of all nodes' modules, and lists a fleet-wide finding only once.
func moduleFindings(in Input) (found []health.Finding) {
	for _, n := range in.Nodes {
		for _, f := range n.Findings {
			if !slices.ContainsFunc(found, func(g health.Finding) bool { return g.Code == f.Code && g.Subject == f.Subject }) {
				found = append(found, f)
			}
		}
		// Do not report incomplete checks while the database is unavailable, because that has its own finding.
		if n.FindingsIncomplete && noDatabase(in) == "" {
			found = append(found, health.Finding{
				Code: codeNoFacts, Severity: note, Subject: n.Name, Summary: "the checks of " + n.Name + "'s modules timed out, so findings may be missing",
				Evidence: "their time limit is " + describeTimeout.String(),
				Fix:      "repeat this check; if this persists, check the load of that machine and of PostgreSQL",
			})
		}
	}
	return found
}

func modulesTimedOut(in Input) string {
	if slices.ContainsFunc(in.Nodes, func(n diagnosis.NodeFacts) bool { return n.FindingsIncomplete }) {
		return "it has run out of time"
	}
	return ""
}

// postgresWritable reports the nodes that cannot write to PostgreSQL, each with its own error message.
func postgresWritable(in Input) []health.Finding {
	byError := map[string][]string{}
	for _, n := range in.Nodes {
		if n.PostgresError != "" {
			byError[n.PostgresError] = append(byError[n.PostgresError], n.Name)
		}
	}
	if len(byError) == 0 {
		return fromStatus(health.CodePostgresMissing)(in)
	}
	var found []health.Finding
	for _, reason := range slices.Sorted(maps.Keys(byError)) {
		found = append(found, health.Finding{
			Code: health.CodePostgresMissing, Severity: failure, Summary: strings.Join(byError[reason], ", ") + " cannot write to PostgreSQL",
			Evidence: reason, Fix: "check the server and the setting postgres.app: forgeyard config show",
		})
	}
	return found
}

// oldestPostgres is the oldest major version that Forgeyard is tested with.
const oldestPostgres = 15

func postgresVersion(in Input) []health.Finding {
	if major := in.Database.Version / 10000; major < oldestPostgres {
		return []health.Finding{{
			Code: codePostgresVersion, Severity: warning, Summary: fmt.Sprintf("PostgreSQL %d is older than any tested version", major),
			Fix: fmt.Sprintf("upgrade to PostgreSQL %d or later", oldestPostgres),
		}}
	}
	return nil
}

func schema(in Input) []health.Finding {
	if len(in.Database.MissingParts) == 0 {
		return nil
	}
	return []health.Finding{{
		Code: codeSchema, Severity: failure, Summary: "the database lacks migrations that this build needs",
		Evidence: "behind: " + strings.Join(in.Database.MissingParts, ", "), Fix: "restart one daemon with postgres.owner set",
	}}
}

// connections checks that PostgreSQL allows enough connections. It assumes that all daemons have the same settings as the daemon that runs the check.
func connections(in Input) []health.Finding {
	budget := in.Database.Connections
	budget.Daemons = len(in.View.Members)
	if !budget.Short() {
		return nil
	}
	return []health.Finding{{Code: codeConnections, Severity: warning, Summary: budget.Problem(), Fix: budget.Advice()}}
}

// durability checks PostgreSQL's durability settings. Its findings are only notes, because a development fleet
// deliberately has neither fsync nor a standby.
func durability(in Input) (found []health.Finding) {
	if !in.Database.Fsync {
		found = append(found, health.Finding{
			Code: codeDurability, Severity: note, Summary: "PostgreSQL runs with fsync off: a power cut can lose commits", Fix: "ALTER SYSTEM SET fsync = on",
		})
	}
	// Without a standby that is streaming, the advised setting would block every commit.
	if !in.Database.Synchronous && streamingStandbys(in.Replication) > 0 {
		found = append(found, health.Finding{
			Code: codeDurability, Severity: note, Summary: "PostgreSQL has no synchronous standby: a failover can lose the last commits",
			Fix: "set synchronous_standby_names, unless the storage itself is replicated",
		})
	}
	if in.Database.Skew.Abs() > maxSkew {
		found = append(found, health.Finding{
			Code: codeClockSkew, Severity: note, Fix: "run NTP on both hosts",
			Summary: fmt.Sprintf("PostgreSQL's clock differs from %s's by %s", in.Status.ObservedName, in.Database.Skew.Abs().Round(time.Second)),
		})
	}
	return found
}
