// Command policy is an admission module. It refuses sudo, caps job timeouts, and keeps release candidates off the stable channel.
package main

import (
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/guest"
)

const longestJob = 2 * time.Hour

func init() { guest.Admission(decide) }

func main() {}

func decide(r guest.Request) guest.Decision {
	if p := r.Promotion; p != nil {
		if p.Channel == "stable" && strings.Contains(p.Version, "-rc") {
			return guest.Decision{Deny: "release candidate " + p.Version + " may not go to stable"}
		}
		return guest.Decision{}
	}
	changes := map[string]guest.JobChange{}
	for _, job := range r.Run.Jobs {
		for _, step := range job.Steps {
			if usesSudo(step.Argv) {
				return guest.Decision{Deny: "job " + job.Name + " may not use sudo"}
			}
		}
		if timeout, err := time.ParseDuration(job.Timeout); err == nil && timeout > longestJob {
			changes[job.Name] = guest.JobChange{Timeout: longestJob.String()}
		}
	}
	return guest.Decision{Jobs: changes}
}
