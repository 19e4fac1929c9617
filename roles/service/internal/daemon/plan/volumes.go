// This file keeps a deployment from dropping a volume by omission.

package plan

import (
	"fmt"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// abandonedVolumes returns the volumes that may have files, and that a deployment would stop using although nobody has asked for that. It
// decides at the end of the phase Prepare, when every host has just looked at its volumes and nothing of the new version has run.
func (p *Planner) abandonedVolumes(r *record.Rollout) []string {
	if r.Action != model.Deploy || r.Progress.Phase != model.Prepare {
		return nil
	}
	return slices.DeleteFunc(p.VolumesMissingFrom(r.Revision), func(volume string) bool {
		return slices.Contains(r.DroppedVolumes, volume) || !p.mayHaveFiles(r, volume)
	})
}

// mayHaveFiles reports whether a volume has files on any host. That is assumed for a host that is absent, or has not
// said.
func (p *Planner) mayHaveFiles(r *record.Rollout, volume string) bool {
	return len(r.Progress.Absent) > 0 || slices.ContainsFunc(r.Progress.Hosts, func(host string) bool {
		filled := p.Reports[host].FilledVolumes
		return filled == nil || slices.Contains(strings.Fields(*filled), volume)
	})
}

func (p *Planner) volumeFailure(r *record.Rollout) failure {
	abandoned := p.abandonedVolumes(r)
	var entries []string
	for _, name := range abandoned {
		entries = append(entries, name+": "+p.Served.Revision.Service.Volumes[name])
	}
	command := fmt.Sprintf("forgeyard env deploy %s %s%s --wait-for-watch", p.Name, r.Revision.Version, consentFlags(r, abandoned))
	return failure{reason: fmt.Sprintf("nothing was started, because this version's service.yaml lacks volumes: {%s}, so the service would lose "+
		"the files there; add that and ship again, or to go on without those files: %s", strings.Join(entries, ", "), command)}
}

// consentFlags returns the flags that repeat what a rollout was allowed, and that also drop the given volumes. Without them, advice would lead in a circle.
func consentFlags(r *record.Rollout, drop []string) (flags string) {
	if volumes := slices.Concat(r.DroppedVolumes, drop); len(volumes) > 0 {
		flags = " --drop-volume " + strings.Join(volumes, ",")
	}
	if absent := len(r.Progress.Absent); absent > 0 {
		flags += fmt.Sprint(" --absent ", absent)
	}
	return flags
}
