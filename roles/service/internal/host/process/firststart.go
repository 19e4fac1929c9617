// This file lengthens the health check's timeout when a database starts on new volumes for the first time, because it has to initialize them.

package process

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/probe"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// monitor probes the health of the unit's process. It allows more time if this is the first start of a database on new volumes.
func (u *Unit) monitor(ctx context.Context, check probe.Probe, o observer) error {
	r, s := u.cfg.Runner, u.Revision.Service
	if u.worker != "" || !s.InitializesVolumes() || !r.Folder.BeginFirstStart(s.Volumes) {
		return check.Monitor(ctx, s.Health, o)
	}
	health := s.Health
	health.Within = s.FirstStartWithin()
	r.Output.Note(u.Revision.Version, fmt.Sprintf("this is the first start on a new volume, so it may take up to %s", time.Duration(health.Within)))
	return check.Monitor(ctx, health, firstStartObserver{o})
}

type firstStartObserver struct{ observer }

func (o firstStartObserver) Healthy() {
	o.cfg.Runner.Folder.FinishFirstStart(o.Revision.Service.Volumes)
	o.observer.Healthy()
}

// FirstStartAdvice tells the user how to clean up volumes that the service left half initialized,
// because its first start did not complete. It returns "" if there are no such volumes.
func FirstStartAdvice(f folder.Folder, s model.Service) string {
	paths := f.UnfinishedVolumes(s.Volumes)
	if len(paths) == 0 {
		return ""
	}
	return "a first start on new volumes has not finished, and a database may take half-made files for finished ones. " +
		"Unless you have put data there, move these folders away on the host, and deploy again: " + strings.Join(paths, " ")
}

// FirstStartAdvice returns advice on what to do with the service's volumes if its first start has not finished. Otherwise it returns "".
func (u *Unit) FirstStartAdvice() string {
	return FirstStartAdvice(u.cfg.Runner.Folder, u.Revision.Service)
}
