// This file selects which of doctor's findings become notifications.

package doctor

import (
	"context"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These are the codes of findings from other packages that the rules below refer to.
const (
	codeOutdatedKeeper = "FY-SVC-079"
	codeSecretKeys     = "FY-SECRET-021"
	codeMigrationFails = "FY-MIGRATE-002"
	codeRevokedHost    = "FY-SVC-055"
	codeUndelivered    = "FY-NOTIFY-010"
	codeBackupFork     = "FY-FLEET-013"
)

// comingFailures lists the warnings that turn into failures if nobody acts. Like expiry warnings, they
// raise an alarm. Other warnings are only advice, or describe planned work such as a drain or an upgrade.
var comingFailures = []string{
	codeDisk, codeStoreSpace, codeSnapshot, codeActor, codeBrokenLink, codeSecretKeys, codeMigrationFails, codeRevokedHost, codeUndelivered,
	codeBackupFork, health.CodeSick, codeStandby,
}

// causes maps a finding's code to the codes of the failures that can cause it. If such a cause is present, only the cause is reported.
var causes = map[string][]string{
	health.CodeRoleInactive: {health.CodePostgresMissing, health.CodeUnfit, codeSchema},
	health.CodeUnfit:        {codeCertExpiry},
	CodeContentStore:        {codeStoreSpace},
	codeBrokenLink:          {health.CodeUnreachable},
	codeActor:               {health.CodePostgresMissing, health.CodeRoleInactive, health.CodeStoreSite, CodeContentStore, codeStoreSpace, codeDisk},
}

func isAlarm(f health.Finding) bool {
	aboutApplication := strings.HasPrefix(f.Code, "FY-SVC-") || strings.HasPrefix(f.Code, "FY-DOMAIN-")
	// environments and domains have their own kinds of notification
	if aboutApplication && f.Code != codeOutdatedKeeper && f.Code != codeRevokedHost {
		return false
	}
	announcesFailure := !f.Expires.IsZero() || slices.Contains(comingFailures, f.Code)
	return f.Severity == failure || f.Severity == warning && announcesFailure
}

// noVerdict returns a result that neither raises nor clears any alarm.
func noVerdict() diagnosis.Alarms {
	return diagnosis.Alarms{Ended: func(health.Finding) bool { return false }}
}

// Alarms implements diagnosis.AlarmSource.
func (e *Examiner) Alarms(ctx context.Context) diagnosis.Alarms {
	if !e.started() {
		return noVerdict()
	}
	return alarmsOf(e.Gather(ctx))
}

func alarmsOf(in Input) (a diagnosis.Alarms) {
	// Without a quorum, doctor has skipped its checks, so nothing can be said about alarms. The Outage method reports the lost quorum.
	if noQuorum(in) != "" {
		return noVerdict()
	}
	all := Examine(in).Findings()
	explained := func(f health.Finding) bool {
		return slices.ContainsFunc(all, func(cause health.Finding) bool {
			return cause.Severity == failure && slices.Contains(causes[f.Code], cause.Code)
		})
	}
	listed := func(list []health.Finding, f health.Finding) bool {
		return slices.ContainsFunc(list, func(g health.Finding) bool { return g.Code == f.Code && g.Subject == f.Subject && g.Severity != note })
	}
	for _, f := range all { // The findings are sorted with the most urgent first.
		if isAlarm(f) && !explained(f) && !in.hasOtherAlarm(f) && !listed(a.Active, f) {
			a.Active = append(a.Active, f)
		}
	}
	a.Ended = func(f health.Finding) bool { return !listed(all, f) && in.examined(f) }
	return a
}

// examined reports whether the alarm for finding f may be cleared, now that doctor no longer finds the problem. That
// requires that doctor had the data to check for it. For a disk alarm, the free space must also be well above the threshold.
func (in Input) examined(f health.Finding) bool {
	needsDatabase := !slices.Contains([]string{health.CodeUnreachable, codeCertExpiry, codeStoreSpace, codeDisk}, f.Code)
	if needsDatabase && noDatabase(in) != "" {
		return false
	}
	// Clear the missing-standby alarm only if every PostgreSQL server responded. An unresponsive standby
	// may still be missing, and an unresponsive primary cannot report on its standbys.
	if f.Code == codeStandby {
		singleServer := len(in.Locations.PostgresHosts) == 1
		return len(serversIn(in.Replication, store.ServerSilent)) == 0 && (len(in.Replication.Servers) > 0 || singleServer)
	}
	if f.Code == codeStoreSpace {
		return slices.ContainsFunc(in.Nodes, func(n diagnosis.NodeFacts) bool { return n.ContentError == "" && hasRecovered(n.StoreSpace) })
	}
	// Doctor eventually stops warning about an expired token, but the alarm must stay raised until the token is deleted or replaced.
	if name, isToken := strings.CutPrefix(f.Subject, "token/"); isToken {
		tokens := slices.DeleteFunc(slices.Clone(in.View.ServiceTokens), func(t fsm.ServiceToken) bool { return t.Name != name })
		return len(tokens) == 0 || slices.ContainsFunc(tokens, func(t fsm.ServiceToken) bool { return int64(t.Expires) > in.Now.UnixMilli() })
	}
	node := f.Subject
	if kind, name, ok := strings.Cut(f.Subject, "/"); ok && f.Code == codeCertExpiry {
		if kind != apiSubject {
			// A machine's certificate counts as checked only while the machine is connected. It may be
			// disconnected precisely because the certificate has expired.
			return !in.connected()[f.Subject].IsZero()
		}
		node = name
	}
	_, silent := in.Silent[node]
	diskInDoubt := slices.ContainsFunc(in.Nodes, func(n diagnosis.NodeFacts) bool {
		nearItsLimit := f.Code == codeDisk && n.Machine.DiskFree/3*2 < diskWarning
		return n.Name == node && (n.Machine.DiskError != "" || nearItsLimit)
	})
	return !silent && !diskInDoubt && !in.mayHaveMissed(f)
}

// mayHaveMissed reports whether this round of checks may have overlooked the finding f, because the daemon modules' checks timed out.
func (in Input) mayHaveMissed(f health.Finding) bool {
	if strings.HasPrefix(f.Code, "FY-CHECK-") { // Findings with this prefix come from doctor itself, not from a module.
		return false
	}
	anyComplete := false
	for _, n := range in.Nodes {
		if n.Name == f.Subject {
			return n.FindingsIncomplete
		}
		anyComplete = anyComplete || !n.FindingsIncomplete
	}
	return !anyComplete
}

// Outage implements diagnosis.AlarmSource.
func (e *Examiner) Outage(ctx context.Context) (alarms diagnosis.Alarms, ours bool) {
	if !e.started() {
		return noVerdict(), false
	}
	status, _ := e.Status(ctx)
	if alarms = outageOf(status); alarms.Active == nil {
		return alarms, false
	}
	// This node's local checks may reveal the cause of the outage, such as a PostgreSQL error or an expired certificate.
	own := Input{Nodes: []diagnosis.NodeFacts{e.describe(ctx)}, Now: e.host.Now()}
	f := &alarms.Active[0]
	if f.Code == health.CodePostgresMissing {
		f.Evidence = own.Nodes[0].PostgresError
	} else if found := certificates(own); len(found) > 0 && found[0].Severity == failure {
		f.Evidence, f.Fix = found[0].Summary, found[0].Fix
	}
	_, leads := e.host.Coordination.Leadership()
	return alarms, leads || status.Read != health.ReadQuorum
}

// outageOf returns an alarm if the ReleaseCoordinator role cannot work, for example without a quorum.
// That role sends the normal notifications, so it cannot report such an outage itself.
func outageOf(s health.ClusterStatus) diagnosis.Alarms {
	find := func(code string, subjects ...string) []health.Finding {
		return slices.DeleteFunc(slices.Clone(s.Findings), func(f health.Finding) bool {
			return f.Code != code || subjects != nil && !slices.Contains(subjects, f.Subject)
		})
	}
	found := find(health.CodeNoQuorum)
	inactive := find(health.CodeRoleInactive, fsm.ReleaseCoordinator.String())
	if len(found) == 0 && (len(inactive) > 0 || len(s.PostgreSQL.Writable) == 0) {
		if m := s.Maintenance.State; m == fsm.ReadOnly || m == fsm.FullMaintenance { // In these maintenance states, a database outage is planned.
			return noVerdict()
		}
		found = slices.Concat(find(health.CodePostgresMissing), inactive)
	}
	// Report a running election last, because it is the least likely cause of a long outage.
	if found = append(found, find(health.CodeCannotTell)...); len(found) == 0 {
		return diagnosis.Alarms{Ended: func(health.Finding) bool { return true }}
	}
	a := noVerdict()
	a.Active = found[:1]
	return a
}
