// This file tests when a container's loss of outbound connectivity is reported.

package machine

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/wayout"
)

func TestHostReportsLostConnectivityOnlyIfRepairFails(t *testing.T) {
	// Each character of a case stands for one check. In the input, the check finds no fault (.), dropped packets (d), or no masquerading (m).
	// In the expected output, the keeper restores the rules (r), reports the result (., d or m), or does nothing (-).
	faults := map[byte]wayout.Finding{'d': {Fault: wayout.Dropped, Advice: "d"}, 'm': {Fault: wayout.NotMasqueraded, Advice: "m"}}
	for checks, want := range map[string]string{
		"dd.":     "dd.",
		"mm":      "mm",
		".ddddd.": ".---dd.",
		".mm.m":   ".r-.r",
		".mmmmm":  ".r--mm",
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var done []byte
			followWayOut(ctx, func() wayout.Finding {
				if len(done) == len(checks) {
					cancel()
					return wayout.Finding{}
				}
				done = append(done, '-')
				return faults[checks[len(done)-1]]
			}, func() { done[len(done)-1] = 'r' }, func(problem string) { done[len(done)-1] = (problem + ".")[0] })
			require.Equal(t, want, string(done))
		})
	}
}

func TestNetworkProblemsAreReportedFirstAndThenOnlyIfTheyChange(t *testing.T) {
	var reports []string
	r := networkReport{command: process.Command{Blocked: func(text string, _ bool) { reports = append(reports, text) }}}
	for _, problem := range []string{"", "", "dropped", "dropped", ""} {
		r.set(&r.wayOut, problem)
		r.set(&r.uses, "")
	}
	require.Equal(t, []string{"", "dropped", ""}, reports)
}
