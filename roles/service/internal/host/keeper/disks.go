// This file reports the free space of the file systems that hold the keeper's folder, the images and the volumes,
// and what takes up the space on those that are nearly full.

package keeper

import (
	"context"
	"math"
	"os"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/space"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/uplink"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	measureDisksEvery = 10 * time.Second
	// surveyLimit is the timeout for finding out which files fill a disk. It is shorter than the
	// one-minute delay of a low-disk notification, so that the notification can include the result.
	surveyLimit = 30 * time.Second
	surveyEvery = 15 * time.Minute
	// surveyAfterChange is the fraction of a disk by which its free space must change to trigger an early scan of its contents.
	surveyAfterChange = 0.01
)

// Disks measures a machine's file systems.
type Disks interface {
	// Disk measures the file system that holds dir. The returned device number is the same for all folders of one file system.
	Disk(dir string) (d model.Disk, device uint64, err error)
	// ImageStore returns the folder of the container runtime's images; "" if it is unknown.
	ImageStore() string
	// SystemFolders returns the folders of other programs that may use much of a disk.
	SystemFolders() []space.Part
}

// sendDisks reports each change of the disks' space to the daemon, until the session ends.
func (s server) sendDisks(ctx context.Context, session *uplink.Session) {
	var sent []model.Disk
	send := func(now []model.Disk) {
		if !reflect.DeepEqual(now, sent) {
			s.link.Send(session, wire.FromHost{Disks: now})
			sent = slices.Clone(now)
		}
	}
	surveys := map[string]survey{} // by the disk's path
	for err := ctx.Err(); err == nil; err = backoff.Sleep(ctx, measureDisksEvery) {
		disks := s.measureDisks()
		for i, d := range disks {
			if d.Low() {
				disks[i].Contents = surveys[d.Path].contents
			}
		}
		send(disks) // Report the free space at once, without waiting for the scan of the contents.
		if i := slices.IndexFunc(disks, func(d model.Disk) bool { return surveys[d.Path].isDue(d, time.Now()) }); i >= 0 {
			surveys[disks[i].Path] = s.survey(ctx, disks[i])
			disks[i].Contents = surveys[disks[i].Path].contents
			send(disks)
		}
	}
}

// survey is the result of a scan of what takes up a disk's space.
type survey struct {
	disk     model.Disk
	contents []model.DiskContent
	ended    time.Time
	took     time.Duration
}

// isDue reports whether a disk's contents should be scanned again. Scans are spaced so that they take at most a tenth of the time.
func (s survey) isDue(d model.Disk, now time.Time) bool {
	change := model.DiskContent{Bytes: d.Free - s.disk.Free, Files: d.FreeInodes - s.disk.FreeInodes}
	age := now.Sub(s.ended)
	return d.Low() && age >= 9*s.took && (age >= surveyEvery || math.Abs(d.Share(change)) >= surveyAfterChange)
}

func (s server) survey(ctx context.Context, d model.Disk) survey {
	began := time.Now()
	parts := append(s.Machine.SystemFolders(), space.Environments(s.environments.dir())...)
	if store := s.Machine.ImageStore(); store != "" {
		parts = append(parts, space.Folder(model.ContentImages, store))
	}
	// The error is ignored. If d.Path has just been deleted, no folder will match the device below, and nothing is scanned.
	_, device, _ := s.Machine.Disk(d.Path)
	for i := range parts {
		parts[i].Roots = slices.DeleteFunc(parts[i].Roots, func(root string) bool {
			_, other, err := s.Machine.Disk(root)
			return err != nil || other != device
		})
	}
	contents := space.Measure(ctx, d, parts, surveyLimit)
	return survey{disk: d, contents: contents, ended: time.Now(), took: time.Since(began)}
}

// measureDisks measures each file system once, and names it after the first folder found on it. Every
// volume is checked, because it may be mounted from a separate disk.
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
		volumes, _ := os.ReadDir(e.folder.Volumes()) // A missing folder counts as empty.
		for _, v := range volumes {
			add(e.folder.Volumes(v.Name()), e.name)
		}
	}
	if len(disks) > 0 {
		disks[0].Left = space.Left(s.environments.dir(), func(name string) bool {
			return slices.ContainsFunc(all, func(e *environment) bool { return e.name == name })
		})
	}
	return disks
}
