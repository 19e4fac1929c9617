// This file formats the text of a notification in a chat.

package notify

import (
	"fmt"
	"strings"

	"github.com/forgeyard/forgeyard/roles/release/model"
)

// These length limits are in characters. Discord rejects a message longer than 2,000.
const (
	maxName  = 100
	maxCause = 400
	// maxDiskCause is the length limit for the cause in a notification about a full disk. It is higher than maxCause,
	// because the cause lists what is using the space. The message still fits, because it has no commit details.
	maxDiskCause = 550
)

// titledVersion returns a version after its title, if it has one. The title is shortened so that the version survives
// the limit maxName.
func titledVersion(title, version string) string {
	const maxTitle = 72
	if chars := []rune(title); len(chars) > maxTitle {
		title = string(chars[:maxTitle-1]) + "…"
	}
	if title == "" {
		return version
	}
	return title + " (" + version + ")"
}

// withTitles names a notification's version, and each other version where its cause first mentions it. A command in
// the cause stays as it is, so that it still works.
func withTitles(n model.Notification, titles map[string]string) model.Notification {
	prose, _, _ := strings.Cut(n.Cause, "forgeyard ")
	commands, words := n.Cause[len(prose):], strings.Split(prose, " ")
	named := map[string]bool{n.Version: true}
	for i, word := range words {
		if version := strings.TrimRight(word, ".,:;"); !named[version] {
			words[i], named[version] = titledVersion(titles[version], version)+word[len(version):], true
		}
	}
	n.Cause, n.Version = strings.Join(words, " ")+commands, titledVersion(titles[n.Version], n.Version)
	return n
}

func headline(n model.Notification) string {
	subject, version := inert(n.Subject, maxName), inert(n.Version, maxName)
	branch := inert(n.Repository, maxName) + " " + inert(strings.TrimPrefix(n.Ref, "refs/heads/"), maxName)
	if n.Subject != "" {
		branch = "The schedule " + subject + " of " + branch
	}
	finding := inert(n.Summary, maxCause) + " " + inert(n.Code, maxName)
	switch {
	case n.Kind == model.HostLost && n.Host != "" && n.Down:
		return "🔴 The host " + inert(n.Host, maxName) + " is absent, and " + subject + " is DOWN"
	case n.Kind == model.HostLost && n.Host != "":
		return "🔴 The host " + inert(n.Host, maxName) + " is absent"
	case n.Kind == model.HostMended && n.Host != "":
		return "🟢 The environments have recovered from the loss of " + inert(n.Host, maxName)
	case n.Down:
		return "🔴 The environment " + subject + " is DOWN"
	case n.Kind == model.DiskLow && n.Host != "":
		return "🟡 The host " + inert(n.Host, maxName) + " is running out of disk space"
	case n.Kind == model.DiskMended && n.Host != "":
		return "🟢 The host " + inert(n.Host, maxName) + " has enough space again on the disk of " + inert(n.Disk, maxName)
	case n.Kind == model.HostMended && n.Cause != "":
		return "🟢 The environment " + subject + " runs on other hosts now"
	case n.Kind == model.ServiceFailing && n.Version == "":
		return "🔴 A host runs the environment " + subject + ", although nothing is live there"
	case n.Kind == model.TaskFailed && n.Code != "":
		return "🔴 There is a problem with " + subject
	}
	known := map[model.News]string{
		model.BranchBroken:        "🔴 " + branch + " is broken",
		model.BranchMended:        "🟢 " + branch + " is fixed",
		model.RolloutReverted:     fmt.Sprintf("🔴 %s did not go live in the environment %s", version, subject),
		model.RolloutRolledBack:   fmt.Sprintf("🔴 %s was rolled back in the environment %s", version, subject),
		model.EnvironmentMended:   fmt.Sprintf("🟢 The environment %s is fixed: %s is live", subject, version),
		model.EnvironmentRestored: "🟡 The data of the environment " + subject + " was restored from a backup",
		model.MaintenanceBegan:    "🟡 The environment " + subject + " is in maintenance",
		model.MaintenanceEnded:    "🟢 The maintenance of the environment " + subject + " has ended",
		model.ApprovalWanted:      fmt.Sprintf("🟡 %s waits for approval to the channel %s", version, subject),
		model.GateHeld:            fmt.Sprintf("🟡 %s cannot pass the gate of the channel %s while a host is absent", version, subject),
		model.TaskFailed:          "🔴 The task " + subject + " has failed or was missed",
		model.TaskMended:          "🟢 The task " + subject + " succeeds again",
		model.CertificateFailed:   "🔴 The certificate of " + subject + " cannot be issued or renewed",
		model.CertificateMended:   "🟢 The certificate of " + subject + " has been issued",
		model.CertificateExpiring: "🟡 The certificate of " + subject + " is about to expire",
		model.CertificateReplaced: "🟢 The certificate of " + subject + " has been replaced",
		model.ServiceFailing:      fmt.Sprintf("🔴 %s is failing in the environment %s", version, subject),
		model.ServiceMended:       fmt.Sprintf("🟢 The environment %s has recovered, and runs %s", subject, version),
		model.HostLost:            "🔴 The environment " + subject + " has lost a host",
		model.HostMended:          "🟢 The environment " + subject + " has all its hosts again",
		model.DiskLow:             "🟡 A host of the environment " + subject + " is running out of disk space",
		model.DiskMended:          "🟢 The hosts of the environment " + subject + " have enough disk space again",
		model.FleetFailing:        "🔴 The fleet has a failure: " + finding,
		model.FleetWarning:        "🟡 The fleet needs attention: " + finding,
		model.FleetMended:         "🟢 The fleet no longer reports: " + finding,
		model.FleetRestored:       "🟡 The fleet " + subject + " was restored or recovered, and may lack its latest changes",
		model.TestNews:            "Forgeyard can send notifications here",
	}[n.Kind]
	if known == "" { // A newer Forgeyard version has stored a kind that this version does not know.
		return inert(string(n.Kind), maxName) + " " + subject
	}
	return known
}

// soundsWell reports whether a kind of notification suggests that a whole environment works.
func soundsWell(kind model.News) bool {
	return kind == model.EnvironmentMended || kind == model.ServiceMended || kind == model.HostMended || kind == model.MaintenanceEnded
}

// qualifiedHeadline returns the headline of good news about an environment that still has an open alarm.
func qualifiedHeadline(n model.Notification) string {
	news := strings.TrimPrefix(headline(n), "🟢 ")
	if n.Kind == model.EnvironmentMended || n.Kind == model.ServiceMended {
		news = fmt.Sprintf("The environment %s runs %s", inert(n.Subject, maxName), inert(n.Version, maxName))
	}
	return "🟡 " + news + ", but one of its alarms is still open"
}

// chatText returns the text of a notification for a chat. The same text goes to Slack, Mattermost and Discord, so its only markup is code spans and a bare
// link.
func chatText(n model.Notification) string {
	lines := []string{headline(n)}
	if n.AlarmOpen {
		lines[0] = qualifiedHeadline(n)
	}
	if n.Commit != "" && n.Author+n.Title == "" { // A release that a CI job has shipped may have only the commit's hash, without an author or title.
		lines = append(lines, fmt.Sprintf("Commit %.7s", n.Commit))
	} else if n.Commit != "" {
		lines = append(lines, fmt.Sprintf("Commit %.7s by %s: %s", n.Commit, inert(n.Author, maxName), inert(n.Title, maxName)))
	}
	limit := maxCause
	if n.Disk != "" {
		limit = maxDiskCause
	}
	if n.Cause != "" {
		lines = append(lines, "Cause: "+inertAdvice(n.Cause, limit))
	}
	if n.Fix != "" {
		lines = append(lines, "Fix: "+inertAdvice(n.Fix, limit))
	}
	if n.Link != "" {
		lines = append(lines, n.Link)
	}
	return strings.Join(lines, "\n")
}
