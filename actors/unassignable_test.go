// This file tests the messages that a program embedding Forgeyard gets when its custom role cannot be assigned.

package actors

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/local"
	"github.com/forgeyard/forgeyard/fsm"
)

func TestWarningIsLoggedWhenARoleCanNeverBeAssigned(t *testing.T) {
	const custom = fsm.FirstCustomRole
	for name, c := range map[string]struct {
		feature  uint32
		reporter bool
		want     string
	}{
		"no reporter":       {2, false, "SetReporter"},
		"feature version 1": {1, true, "forgeyard cluster activate"},
		"nothing is wrong":  {2, true, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				file, err := os.Create(filepath.Join(t.TempDir(), "log"))
				require.NoError(t, err)
				defer file.Close()
				backend, err := local.Open(local.Config{Dir: t.TempDir(), Protocol: fsm.VersionRange{Min: 1, Max: c.feature}})
				require.NoError(t, err)
				self, roles := backend.Self(), []fsm.Role{custom}
				service := cluster.NewService(cluster.ServiceConfig{Backend: backend, Roles: roles})
				if c.reporter {
					backend.SetReporter(func() cluster.HealthReport {
						return cluster.HealthReport{
							Node: self.Node, Incarnation: self.Incarnation, PGWritable: true, PGWritableFor: time.Hour,
							RunnableRoles: roles, AppliedIndex: backend.View().Index, Roles: service.Status(),
						}
					})
				}
				service.Start()
				p := &probe{role: custom}
				sys, err := Start(Config{
					Trees: service, Backend: backend, Roles: []RoleSpec{p.spec()}, NewPlanner: NewPlacement(self.Node, time.Now).Begin,
					Logger: slog.New(slog.NewTextHandler(file, nil)),
				})
				require.NoError(t, err)
				<-time.After(time.Minute) // in virtual time
				running := len(p.epochs())
				require.NoError(t, service.Close(t.Context()))
				require.NoError(t, sys.Stop(t.Context()))
				require.NoError(t, backend.Close())
				<-time.After(time.Minute) // Let the goroutine that rate-limits the actor engine's logging of undeliverable messages exit.

				log, err := os.ReadFile(file.Name())
				require.NoError(t, err)
				warnings := strings.Count(string(log), "a role cannot be assigned")
				if c.want == "" {
					require.Equal(t, []int{1, 0}, []int{running, warnings}, "%s", log)
					return
				}
				require.Equal(t, []int{0, 1}, []int{running, warnings}, "%s", log)
				require.Contains(t, string(log), c.want)
			})
		})
	}
}

func TestReservedRoleNumberIsRefused(t *testing.T) {
	require.ErrorContains(t, (&probe{role: 17}).spec().check(), "custom roles are numbered 128 to 255")
}
