// This file judges an environment while an outage of PostgreSQL hides the state of its hosts.

package judge

import (
	"slices"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// HasUnknownHost reports whether the state of a host that the environment has, or selects, is unknown.
func (p Place) HasUnknownHost() bool {
	return slices.ContainsFunc(p.Hosts, func(h model.Host) bool {
		return h.Unknown && (p.Member(h) || h.Carries(p.Settings.Hosts))
	})
}

// judgeUnknown names only the cause. It raises no alarm, and gives doctor no finding, because PostgreSQL has its own.
func (p Place) judgeUnknown(j *Judgement) {
	if p.live() {
		j.State = model.Degraded
	}
	j.add(Problem{
		Code: health.CodePostgresMissing, Recent: true,
		Detail: record.WhyUnknown + "; hosts keep serving meanwhile",
		Fix:    "forgeyard cluster doctor --category postgres",
	})
}
