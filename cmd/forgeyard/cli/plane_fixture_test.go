// This file contains fixtures of a daemon's responses about runs, jobs and agents.

package cli

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	schedulermodel "github.com/forgeyard/forgeyard/roles/scheduler/model"
)

const (
	failedRun  = "01JDVW0000000000000000RUN1"
	waitingRun = "01JDVW0000000000000000RUN2"
)

func later(d time.Duration) *time.Time { t := when().Add(d); return &t }

// waiting returns a sample run with one finished job and two waiting jobs.
func waiting() model.RunDocument {
	took := model.Duration(61 * time.Second)
	return model.RunDocument{APIVersion: shell.APIVersion, Kind: "Run", Run: model.Run{
		ID: waitingRun, Name: "release", Queue: "nightly", Source: artifactmodel.DigestOf(nil).String(), State: model.RunRunning, SubmittedBy: "token:ci",
		SubmittedAt: when(), Counts: model.Counts{Blocked: 1, Queued: 1, Succeeded: 1},
		Jobs: []model.Job{
			{ID: "01JDVW0000000000000000JOB3", Name: "build", Steps: []model.Step{{Name: "make", Argv: []string{"make", "all"}}, {Argv: []string{"ls"}}},
				State: model.JobSucceeded, Attempt: 1, AttemptLimit: 3, Timeout: model.Duration(time.Hour), Outputs: []model.Output{{Name: "binary", Path: "bin/app"}},
				Leases: []model.Lease{{ID: "l1", Attempt: 1, Agent: "agent-1", Epoch: 41, State: model.LeaseDone, Outcome: model.Succeeded, ExitCode: new(int), Duration: &took,
					LeasedAt: when(), EndedAt: later(time.Minute), LogBytes: 2048, LogFinal: true, Artifacts: artifacts()}}},
			{ID: "01JDVW0000000000000000JOB4", Name: "test", Steps: []model.Step{{Argv: []string{"make", "test"}}}, Labels: []string{"gpu", "linux"},
				Needs: []string{"build"}, State: model.JobQueued, AttemptLimit: 3, Timeout: model.Duration(time.Hour)},
			{ID: "01JDVW0000000000000000JOB5", Name: "deploy", Steps: []model.Step{{Argv: []string{"make", "deploy"}}}, Needs: []string{"build", "test"},
				State: model.JobBlocked, AttemptLimit: 3, Timeout: model.Duration(time.Hour)},
		},
	}}
}

func artifacts() []model.Artifact {
	return []model.Artifact{{Job: "build", Name: "binary", Path: "bin/app", Digest: artifactmodel.DigestOf(nil).String(), Size: 12_700_000, Attempt: 1, At: when()}}
}

func why() schedulermodel.WhyDocument {
	return schedulermodel.WhyDocument{APIVersion: shell.APIVersion, Kind: "RunWhy", Run: waitingRun, At: when(), Scheduler: schedulermodel.RoleState{Active: true, Owner: "node-a"}, Jobs: []schedulermodel.JobWhy{
		{Job: "test", State: "queued", Labels: []string{"gpu", "linux"}, Reasons: []schedulermodel.Reason{{Code: schedulermodel.WaitsForLabels,
			Message: "no agent carries gpu, linux; the closest, agent-1, lacks gpu",
			Agents:  []schedulermodel.AgentFit{{Agent: "agent-1", State: "free", Missing: []string{"gpu"}, Slots: 2}}}}},
		{Job: "deploy", State: "blocked", Reasons: []schedulermodel.Reason{
			{Code: schedulermodel.WaitsForNeeds, Message: "it needs test (queued)", Needs: []schedulermodel.NeedState{{Job: "test", State: "queued"}}}}},
	}}
}

func agents() []model.AgentInfo {
	return []model.AgentInfo{
		{ID: "agent-1", State: model.AgentReady, Node: id(1).String(), Slots: 2, Held: 1, Labels: []string{"linux"}, Build: "0.3.1", Session: "01JDVW0000000000000000SES1", FirstSeen: when(), LastSeen: when(),
			Leases: []model.AgentLease{{ID: "l2", Run: failedRun, Job: "test", Attempt: 2, LeasedAt: when(), AcceptedAt: later(0), ExpiresAt: *later(time.Minute)}}},
		{ID: "agent-2", State: model.AgentQuarantined, Slots: 2, Labels: []string{"gpu", "linux"}, Build: "0.3.1", Session: "01JDVW0000000000000000SES2", Unaccepted: 3,
			FirstSeen: when(), LastSeen: when(), QuarantinedAt: later(0), QuarantineReason: "3 leases in a row were not accepted"},
	}
}

func queues() schedulermodel.QueuesDocument {
	return schedulermodel.QueuesDocument{APIVersion: shell.APIVersion, Kind: "QueueList", Survey: schedulermodel.Survey{
		Depth: 51, OldestWait: model.Duration(250 * time.Second), Active: 3,
		Queues:     []schedulermodel.QueueDepth{{Queue: "nightly", Depth: 40, OldestWait: model.Duration(250 * time.Second)}, {Queue: "default", Depth: 11, OldestWait: model.Duration(3 * time.Second)}},
		Labels:     []schedulermodel.LabelDepth{{Labels: []string{}, Depth: 41, OldestWait: model.Duration(250 * time.Second), Agents: 2, Free: 1}, {Labels: []string{"gpu"}, Depth: 1, OldestWait: model.Duration(3 * time.Second)}},
		MoreLabels: &schedulermodel.Rest{Count: 7, Depth: 9, OldestWait: model.Duration(2 * time.Second)},
	}}
}

// plane returns a fake fleet that answers requests about runs, jobs and agents.
func plane() fleet {
	return fleet{
		"GET /v1/runs": model.RunListDocument{APIVersion: shell.APIVersion, Kind: "RunList", Next: failedRun,
			Runs: []model.Run{waiting().Run, run(model.RunFailed).Run}},
		"GET /v1/runs/" + failedRun:                 run(model.RunFailed),
		"GET /v1/runs/" + waitingRun:                waiting(),
		"GET /v1/runs/" + waitingRun + "/why":       why(),
		"GET /v1/runs/" + waitingRun + "/artifacts": model.ArtifactListDocument{APIVersion: shell.APIVersion, Kind: "ArtifactList", Artifacts: artifacts()},
		"GET /v1/agents":                            model.AgentListDocument{APIVersion: shell.APIVersion, Kind: "AgentList", Agents: agents()},
		"GET /v1/agents/agent-1":                    model.AgentDocument{APIVersion: shell.APIVersion, Kind: "Agent", AgentInfo: agents()[0]},
		"GET /v1/queues":                            queues(),
		"GET /v1/gc": artifactmodel.Collection{APIVersion: shell.APIVersion, Kind: "Collection", Node: id(1).String(), Finished: *later(time.Second), Last: &artifactmodel.Report{At: when(), Blobs: 900, Bytes: 5 << 30, Garbage: 12,
			Deleted: 12, Reclaimed: 77 << 20, Leftovers: 1},
			Retention: &artifactmodel.Retention{Removed: map[string]int64{"runs": 40, "jobs": 123, "outbox": 9000, "collections": 0}, Passed: later(time.Minute)}},
		"GET /v1/runs/" + failedRun + "/jobs/vet/logs":  log("vet: ok\n"),
		"GET /v1/runs/" + failedRun + "/jobs/test/logs": log("\x1b[31mFAIL\x1b[0m TestX\x1b]0;evil\a\npanic: late\rend"),
		"GET /v1/runs/" + waitingRun + "/events": func(w http.ResponseWriter, r *http.Request) {
			serveEvents(w, r, 3, 1<<20)
			<-r.Context().Done()
		},
	}
}

// log serves a log that does not grow.
func log(text string) func(http.ResponseWriter, *http.Request) {
	return func(w http.ResponseWriter, r *http.Request) { serveLog(w, r, text, len(text)) }
}

// serveLog serves a log from the requested offset up to the offset end.
func serveLog(w http.ResponseWriter, r *http.Request, text string, end int) {
	offset, err := strconv.Atoi(r.URL.Query().Get("offset"))
	if err != nil || offset > len(text) {
		http.Error(w, "offset", http.StatusBadRequest)
		return
	}
	w.Header().Set(model.LogOffsetHeader, r.URL.Query().Get("offset"))
	w.Header().Set(model.LogAttemptHeader, "1")
	_, _ = strings.NewReader(text[offset:max(offset, end)]).WriteTo(w)
}

// serveEvents serves a run's events that follow the requested cursor. The cursor cN means after the
// Nth event. It disconnects after writing `cut` bytes.
func serveEvents(w http.ResponseWriter, r *http.Request, events, cut int) {
	after, _ := strconv.Atoi(strings.TrimPrefix(r.Header.Get("Last-Event-ID"), "c"))
	var b strings.Builder
	fmt.Fprintf(&b, "retry: 1000\nid: c%d\n\n", after)
	for n := after + 1; n < events; n++ {
		state, name := "succeeded", "build"
		if n%2 == 0 {
			state, name = "queued", "test"
		}
		fmt.Fprintf(&b, "id: c%d\nevent: job.%s\ndata: {\"at\":\"2026-11-29T10:02:1%dZ\",\"kind\":\"job.%s\",\"run\":%q,\ndata: \"job\":\"j%d\",\"data\":{\"name\":%q,\"attempt\":%d}}\n\n",
			n, state, n%10, state, waitingRun, n, name, n)
		if n%7 == 0 {
			fmt.Fprintf(&b, ": a comment\nretry: 1000\nid: c%d\n\n", n)
		}
	}
	if r.URL.Query().Get("follow") == "false" {
		fmt.Fprintf(&b, "id: c%d\nevent: end\ndata: {\"kind\":\"end\"}\n\n", events-1)
	}
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = w.Write([]byte(b.String()[:min(cut, b.Len())]))
	_ = http.NewResponseController(w).Flush()
}
