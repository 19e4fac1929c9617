// This file reports the free space of the file systems that hold the keeper's folder, the images and the volumes.

package keeper

import (
	"context"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const measureDisksEvery = 10 * time.Second

// Disks measures a machine's file systems.
type Disks interface {
	// Disk measures the file system that holds dir. device is the same for all folders of one file system.
	Disk(dir string) (d model.Disk, device uint64, err error)
	// ImageStore returns the folder of the container runtime's images; "" if it is unknown.
	ImageStore() string
}

// sendDisks tells the daemon of each change, until the session ends.
func (s server) sendDisks(ctx context.Context, session *uplink.Session) {
	same := func(a, b model.Disk) bool {
		return a.Path == b.Path && a.Free == b.Free && a.Size == b.Size && a.FreeInodes == b.FreeInodes && slices.Equal(a.Environments, b.Environments)
	}
	var sent []model.Disk
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, measureDisksEvery) {
		if now := s.measureDisks(); !slices.EqualFunc(now, sent, same) {
			s.link.Send(session, wire.FromHost{Disks: now})
			sent = now
		}
	}
}

// measureDisks lists each file system once, under the first folder that was found on it. Any volume may be a disk of its own.
func (s server) measureDisks() (disks []model.Disk) {
	places := map[uint64]int{} // maps each device to its index in disks
	add := func(dir, environment string) {
		d, device, err := s.Machine.Disk(dir)
		if err != nil || d.Size == 0 { // the folder does not exist yet, or its file system has no size
			return
		}
		if i, known := places[device]; !known {
			places[device], d.Environments = len(disks), strings.Fields(environment)
			disks = append(disks, d)
		} else if !disks[i].Concerns(environment) && environment != "" {
			disks[i].Environments = append(disks[i].Environments, environment)
		}
	}
	add(s.Dir, "")
	if store := s.Machine.ImageStore(); store != "" {
		add(store, "")
	}
	all := s.environments.all()
	slices.SortFunc(all, func(a, b *environment) int { return strings.Compare(a.name, b.name) })
	for _, e := range all {
		add(string(e.folder), e.name)
		add(e.folder.Data(), e.name)
		volumes, _ := os.ReadDir(e.folder.Volumes()) // it may not exist
		for _, v := range volumes {
			add(e.folder.Volumes(v.Name()), e.name)
		}
	}
	return disks
}
