// This file contains the template functions, which format words and times and choose the colour of a state.

package console

import (
	"fmt"
	"html/template"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/versionname"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	source "github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

func functions() template.FuncMap {
	return template.FuncMap{
		"memberState": memberState, "findingsOf": findingsOf, "clip": clip,
		"memberTrouble": memberTrouble, "adviceParts": diagnosis.SplitAdvice,
		"tone": tone, "leads": leads, "jobState": jobState, "runState": runState,
		"effect":       health.MaintenanceEffect,
		"assetVersion": assetVersion, "duration": duration, "size": units.Bytes, "count": count, "page": pagePath,
		"canEndMaintenance": canEndMaintenance, "keptRule": keptRule, "buildName": buildName, "attemptState": attemptState,
		"setback": setback, "outcomeText": outcomeText, "hostChips": hostChips,
		"plain": joblog.Plain, "commit": source.ShortCommit,
		"releaseName": releaseName, "releaseTitle": versionname.Title, "describeRelease": describeRelease,
		"who": access.Person, "people": access.People, "roleState": roleState,
		"tabsOf": tabsOf, "hasMigrated": hasMigrated, "undoOf": undoOfPath,
		"oneMachine": func() string { return diagnosis.OneMachineNote },
		"ownLabels":  func(labels []string) []string { own, _ := model.SplitFeatures(labels); return own },
		"waited":     func(d model.Duration) string { return duration(time.Duration(d)) },
		"words":      func(s string) []string { return strings.Fields(s) },
		"lower":      func(s fmt.Stringer) string { return strings.ToLower(s.String()) },
		"join":       func(list []string) string { return strings.Join(list, ", ") },
		"span":       units.Span,
		"when":       func(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05") },
		"short":      func(s string) string { return s[:min(len(s), 12)] },
		"add":        func(a, b int) int { return a + b },
		"sub":        func(a, b int) int { return a - b },
		"pauses": func() []fsm.Maintenance {
			return []fsm.Maintenance{fsm.NoScheduling, fsm.NoReleasePromotion, fsm.ReadOnly, fsm.FullMaintenance}
		},
	}
}

// tone returns the CSS class that colours a state. The colour never carries information that the text lacks.
func tone(state string) string {
	for class, states := range map[string][]string{
		"good": {"healthy", "yes", "ok", "succeeded", "published", "live", "accepted", "done", "committed", "active", "normal", "ready",
			"added", "present", "used", "finished"},
		"bad": {"no quorum", "lost", "unreachable", "no", "failure", "failing", "broken", "failed", "refused", "rollback_unverified", "revoked", "invalid",
			"timeout", "error", "unhealthy", "quarantined", "removed", "unconfirmed",
			"reverted", "rolled back", "behind", "lagging", "missed", "down", "stuck", "abandoned", "undone"},
		"busy": {"running", "leased", "promoting", "publishing", "deploying",
			"changing", "approved", "releasing", "next", "changed"},
		"idle": {
			"new", "idle",
			"note", "queued", "blocked", "skipped", "cancelled", "withdrawn", "superseded", "waiting", "untouched",
			"first version", "not in the data",
			"built", "filtered", "no_file", "replaced", "stopped", "deployed", "not deployed", "",
		},
	} {
		if slices.Contains(states, strings.ToLower(state)) {
			return class
		}
	}
	return "warn"
}

func jobState(s model.JobState) string {
	if s == model.JobLeased {
		return "running"
	}
	return string(s)
}

func roleState(r health.RoleRow) string {
	switch r.Active {
	case health.Yes:
		return "active"
	case health.No:
		return "not active"
	}
	return "unknown"
}

func runState(r model.Run) string {
	if c := r.Counts; r.State == model.RunRunning && c.Queued+c.Blocked == c.Total() {
		return string(model.JobQueued)
	}
	return string(r.State)
}

// findingsOf returns the warnings and failures about a member that is reachable and up to date, for example that it is slow.
func findingsOf(s health.ClusterStatus, m health.MemberRow) []health.Finding {
	if m.Health != health.MemberHealthy || m.State != fsm.Active { // The member's row already shows its problem.
		return nil
	}
	return slices.DeleteFunc(slices.Clone(s.Findings), func(f health.Finding) bool { return f.Subject != m.Name || f.Severity == health.SeverityNote })
}

// memberState returns a member's state for display. It is never "healthy" while a finding names the member.
func memberState(s health.ClusterStatus, m health.MemberRow) string {
	if len(findingsOf(s, m)) > 0 {
		return "impaired"
	}
	return string(m.Health)
}

// memberTrouble names the members because of which the quorum is not healthy.
func memberTrouble(s health.ClusterStatus) (sentences []string) {
	for _, f := range s.Findings {
		aboutMember := slices.ContainsFunc(s.Members, func(m health.MemberRow) bool { return m.Name == f.Subject })
		if aboutMember && f.Severity != health.SeverityNote && f.Code != health.CodeCannotTell {
			sentences = append(sentences, f.Summary+".")
		}
	}
	return sentences
}

// keptRule returns an explanation and advice for a host whose access rule is newer than the one in the restored database.
func keptRule(k service.KeptRule, environment string) string {
	state, fix := k.Explain(environment)
	return state + "; " + fix
}

// sentence capitalizes a message that begins with an English word.
func sentence(message string) string { return strings.ToUpper(message[:1]) + message[1:] }

func duration(d time.Duration) string { return units.Span(max(0, d.Milliseconds())) }

// count formats a number with its noun, such as "1 host" or "20,000 lines".
func count(n int, noun string) string {
	digits := fmt.Sprint(n)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	if n != 1 {
		noun += "s"
	}
	return digits + " " + noun
}

func buildName(b source.Build) string { return fmt.Sprintf("%s#%d", b.Repository, b.Number) }

// clip shortens a name to what fits a box.
func clip(s string, most int) string {
	if r := []rune(s); len(r) > most {
		return string(r[:most-1]) + "…"
	}
	return s
}
