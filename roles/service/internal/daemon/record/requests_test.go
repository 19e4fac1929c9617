// This file tests which deployments inherit a health check from the live revision.

package record

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestGeneratedServiceFileInheritsTheLiveHealthCheck(t *testing.T) {
	page, command := model.Health{FrontPage: new(true)}, model.Health{Command: &[]string{"check"}}
	domains := []string{"shop.example.org"}
	for name, c := range map[string]struct {
		live, next, want model.Health
		domains          []string
		written          bool
	}{
		"the front page":             {live: page, want: page},
		"a command with a domain":    {live: command, domains: domains, want: page},
		"a command without a domain": {live: command},
		"no live check":              {domains: domains},
		"a check of its own":         {live: page, next: command, want: command},
		"a written file":             {live: page, written: true},
	} {
		t.Run(name, func(t *testing.T) {
			live := &Rollout{Revision: model.Revision{Service: model.Service{Health: c.live}}}
			e := Environment{Live: live, Served: live, Settings: model.Settings{Domains: c.domains}}
			next := model.Revision{Service: model.Service{Health: c.next}}
			if !c.written {
				next.Files = []model.File{{Name: model.GeneratedMarker}}
			}
			first := *e.DeployRequest(next.Seal()).Revision
			require.Equal(t, c.want, first.Service.Health)
			require.Equal(t, first.Seal().ID, first.ID)
			live.Revision = first
			require.Equal(t, first.ID, e.DeployRequest(next.Seal()).Revision.ID, "deploying it again must restart nothing")
		})
	}
}
