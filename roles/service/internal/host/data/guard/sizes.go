// This file measures the volumes for the status.

package guard

import (
	"context"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
)

// A measurement is followed by a pause of restFactor times its duration, and at least of leastRest.
const restFactor, leastRest = 2000, time.Minute

type measurement struct {
	bytes map[string]int64
	next  time.Time
}

// volumeSizes has the last measurement.
type volumeSizes struct {
	measurement
	job *eventloop.Job[measurement] // the next one, or nil
}

func (v *volumeSizes) survey(loop *eventloop.Loop, f folder.Folder) {
	if v.job != nil && v.job.Done {
		v.measurement, v.job = v.job.Result, nil
	}
	if v.job != nil || time.Now().Before(v.next) {
		return
	}
	v.job = eventloop.Start(loop, func(context.Context) measurement {
		began, bytes := time.Now(), map[string]int64{}
		for _, name := range volumes.Names(f) {
			if size := twoDigits(volumes.Size(f.Volumes(name))); size > 0 {
				bytes[name] = size
			}
		}
		return measurement{bytes, time.Now().Add(max(leastRest, restFactor*time.Since(began)))}
	})
}

// twoDigits rounds a size, so that the host's report rarely changes.
func twoDigits(n int64) int64 {
	unit := int64(1)
	for n/unit >= 100 {
		unit *= 10
	}
	return (n + unit/2) / unit * unit
}
