// This file has the checks that examine one node at a time.

package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

// These are the thresholds of the checks, which docs/reference/doctor.md lists.
const (
	maxSkew          = 2 * time.Second
	certWarning      = 30 * 24 * time.Hour
	authorityWarning = 180 * 24 * time.Hour
	diskWarning      = 256 << 20 // bytes free
	diskFailure      = 16 << 20
	slowFsync        = 250 * time.Millisecond
	slowStore        = 200 * time.Millisecond
	wantedUDPBuffer  = 7 << 20 // the UDP buffer size that quic-go requests
	manyRestarts     = 3

	// StuckActor is how long a message may wait before its actor counts as stuck.
	StuckActor = 5 * time.Second
)

// eachNode runs a check for every node that answered, and names the node in its findings.
func eachNode(find func(diagnosis.NodeFacts, time.Time) []health.Finding) func(Input) []health.Finding {
	return func(in Input) (found []health.Finding) {
		for _, n := range in.Nodes {
			for _, f := range find(n, in.Now) {
				f.Subject, f.Summary = n.Name, n.Name+": "+f.Summary
				found = append(found, f)
			}
		}
		return found
	}
}

// Symptoms returns the findings about a node's readiness and its access to the artifact store. The cluster status shows these too.
func Symptoms(n diagnosis.NodeFacts) []health.Finding {
	in := Input{Nodes: []diagnosis.NodeFacts{n}}
	return append(eachNode(artifactStore)(in), eachNode(readiness)(in)...)
}

func clockSkew(n diagnosis.NodeFacts, _ time.Time) []health.Finding {
	if n.Skew.Abs() <= maxSkew {
		return nil
	}
	return []health.Finding{{
		Code: codeClockSkew, Severity: warning, Fix: "run NTP on every host",
		Summary: fmt.Sprintf("its clock differs from the asking node's by %s", n.Skew.Abs().Round(100*time.Millisecond)),
	}}
}

// udpBuffer reports small UDP buffers in a single note for all nodes, because most machines have the same default.
func udpBuffer(in Input) []health.Finding {
	var small []string
	for _, n := range in.Nodes {
		if size := n.Machine.UDPBuffer; size > 0 && size < wantedUDPBuffer {
			small = append(small, n.Name)
		}
	}
	if small == nil {
		return nil
	}
	return []health.Finding{{
		Code: codeUDPBuffer, Severity: note, Summary: "small UDP buffers can slow large transfers on " + strings.Join(small, ", "),
		Fix: "sysctl -w net.core.rmem_max=7500000 net.core.wmem_max=7500000",
	}}
}

func disk(n diagnosis.NodeFacts, _ time.Time) (found []health.Finding) {
	m := n.Machine
	if m.DiskError != "" {
		return []health.Finding{
			{
				Code: codeDisk, Severity: failure, Summary: "the data directory cannot be written",
				Evidence: m.DiskError, Fix: "check the disk and the owner of " + m.DataDir,
			},
		}
	}
	if m.DiskFree < diskWarning {
		summary := fmt.Sprintf("only %d MiB are free", m.DiskFree>>20)
		f := health.Finding{Code: codeDisk, Severity: warning, Summary: summary, Fix: "free space on the file system of " + m.DataDir}
		if m.DiskFree < diskFailure {
			f.Severity = failure
		}
		found = append(found, f)
	}
	if m.Fsync > slowFsync {
		found = append(found, health.Finding{
			Code: codeDisk, Severity: warning, Summary: fmt.Sprintf("an fsync took %s, which slows every failover", m.Fsync.Round(time.Millisecond)),
			Fix: "move " + m.DataDir + " to a disk that other work does not saturate",
		})
	}
	return found
}

func snapshots(n diagnosis.NodeFacts, _ time.Time) []health.Finding {
	s := n.Machine.Snapshot
	switch {
	case s.Damage != "":
		return []health.Finding{{
			Code: codeSnapshot, Severity: failure, Summary: "the newest Raft snapshot is damaged", Evidence: s.Damage,
			Fix: "replace the node's state while the others have a quorum: forgeyard explain " + codeSnapshot,
		}}
	case n.SnapshotEvery > 0 && n.Index > s.Index+max(3*n.SnapshotEvery, 1024):
		return []health.Finding{{
			Code: codeSnapshot, Severity: warning, Summary: "Raft snapshots are overdue", Fix: "look for \"snapshot\" in the daemon's log",
			Evidence: fmt.Sprintf("applied index %d, newest snapshot at %d, one is due every %d entries", n.Index, s.Index, n.SnapshotEvery),
		}}
	}
	return nil
}

func contentStore(in Input) []health.Finding {
	return append(eachNode(artifactStore)(in), eachNode(storeLatency)(in)...)
}

func artifactStore(n diagnosis.NodeFacts, _ time.Time) []health.Finding {
	if n.ContentError == "" {
		return nil
	}
	return []health.Finding{{
		Code: CodeContentStore, Severity: failure, Summary: "the artifact store cannot be used", Evidence: n.ContentError,
		Fix: "check that the store is mounted or reachable, and the setting cas.url: forgeyard config show",
	}}
}

func storeLatency(n diagnosis.NodeFacts, _ time.Time) []health.Finding {
	if n.ContentLatency < slowStore {
		return nil
	}
	return []health.Finding{{
		Code: codeStoreSlow, Severity: note, Summary: "the artifact store works, but is slow",
		Evidence: fmt.Sprintf("a request to the bucket took %s", n.ContentLatency.Round(time.Millisecond)),
		Fix:      "nothing, unless releases and logs take too long; then use a bucket that is nearer to the daemons",
	}}
}

func troubledActors(n diagnosis.NodeFacts, _ time.Time) (found []health.Finding) {
	for _, a := range n.Actors {
		f := health.Finding{Code: codeActor, Severity: warning, Evidence: a.LastFailure, Fix: "ask " + n.Name + ": forgeyard actors"}
		switch {
		case a.Waiting >= StuckActor:
			f.Severity, f.Summary = failure, fmt.Sprintf("the actor %s has been busy with one message for %s", a.Path, a.Waiting.Round(time.Second))
		case a.StalledFor > 0:
			f.Summary = fmt.Sprintf("%s has made no progress for %s", a.Path, a.StalledFor.Round(time.Second))
		case a.Failures > 0 && n.PostgresError == "": // Skip this without PostgreSQL: most work fails then, and the outage has its own finding.
			f.Summary = fmt.Sprintf("%s keeps failing: %d times in a row", a.Path, a.Failures)
		case a.Restarts >= manyRestarts:
			f.Severity, f.Summary = note, fmt.Sprintf("the actor %s was restarted %d times", a.Path, a.Restarts)
		default:
			continue
		}
		found = append(found, f)
	}
	return found
}

func readiness(n diagnosis.NodeFacts, _ time.Time) (found []health.Finding) {
	for _, u := range n.Unready {
		if u.Check == "postgresql" && n.PostgresError != "" {
			continue // The check of PostgreSQL reports this failure.
		}
		found = append(found, health.Finding{Code: CodeUnready, Severity: warning, Summary: "not ready: the check " +
			u.Check + " fails", Evidence: u.Reason, Fix: "forgeyard explain " + CodeUnready})
	}
	return found
}

func configuration(n diagnosis.NodeFacts, _ time.Time) (found []health.Finding) {
	for _, w := range n.ConfigWarnings {
		found = append(found, health.Finding{Code: codeConfiguration, Severity: note, Summary: w, Fix: "forgeyard config check"})
	}
	return found
}
