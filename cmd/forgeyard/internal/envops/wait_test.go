// This file tests when a wait for the hosts gives up.

package envops

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// crashing is a fleet whose one process starts every 20 seconds, and crashes ten seconds later.
type crashing struct {
	API
	since time.Time
}

func (c crashing) Environment(context.Context, string) (service.Environment, error) {
	const period = 20 * time.Second
	h := service.HostStatus{Name: "a", Present: true, Restarts: 7 + int(time.Since(c.since)/period)}
	if time.Since(c.since)%period >= period/2 {
		h.Problem = "worker: exit status 1"
	}
	return service.Environment{Hosts: []service.HostStatus{h}}, nil
}

func TestWaitForAStartFailsWhenAProcessKeepsCrashing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := New(crashing{since: began}, func(string, ...any) {}).AwaitStart(t.Context(), "shop", IsServed)
		require.ErrorContains(t, err, "worker: exit status 1")
		require.WithinRange(t, time.Now(), began.Add(100*time.Second), began.Add(2*time.Minute))
	})
}
