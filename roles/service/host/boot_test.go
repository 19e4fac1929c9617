// This file tests that a host which cannot switch to the live revision after a reboot serves the previous one.

package host_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestRebootedHostServesTheOldVersionIfTheNewOneFailsToStart(t *testing.T) {
	for name, c := range map[string]struct {
		listen, behaviour string
		protocol          model.Protocol
	}{
		"a slower environment owns the port": {":8081", "", ""},
		"the process exits":                  {":8080", "exit-at-start", ""},
		"the process is never healthy":       {":8080", "never-healthy", ""},
		"a tcp service is never healthy":     {":8080", "never-healthy", model.ProtocolTCP},
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				s.addBlog("take=10s")
				s.host.Stop()
				s.catchUpWith(s.instance("2", c.listen, model.Service{Run: []string{"serve", c.behaviour}, Protocol: c.protocol}, nil))
				s.order(nil)
				s.host.Reboot()
				s.await("the failure", func(r wire.Report) bool { return strings.Contains(r.Problem, "cannot switch to 2") })
				<-time.After(15 * time.Second)
				s.answers("1")
				_, version := s.host.Request(blog)
				require.Equal(t, "b", version)
			})
		})
	}
}
