// The host's record of which host holds the environment's data, and what the host says about its own volumes.

package keeper

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/eventloop"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/volumes"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// surveyEvery is how soon the host notices that an operator has deleted volumes that were set aside.
const surveyEvery = time.Minute

// homeRecord is the content of home.json, which is a stored format. It outlasts state.json.
type homeRecord struct {
	wire.Home
	Cluster      string    `json:"cluster,omitempty"`
	VolumesSince time.Time `json:"volumes_since,omitzero"` // when the host first had volumes of the environment
	Emptied      bool      `json:"emptied,omitempty"`      // the home's volumes were gone when its keeper started
}

// follow returns the record after an order, and whether the order shows that the host has lost its data.
func (r homeRecord) follow(ordered *wire.Home, cluster string) (_ homeRecord, lost bool) {
	if r.Cluster != "" && cluster != "" && r.Cluster != cluster { // another fleet counts from the beginning
		r.Home, r.Cluster, r.Emptied = wire.Home{}, "", false
	}
	switch {
	case ordered == nil || ordered.Number <= r.Number:
	case ordered.Here && ordered.Stored:
		return r, true
	default:
		r.Home, r.Cluster = *ordered, cluster
		r.Stored, r.Emptied = false, false
	}
	return r, false
}

// elsewhere reports whether another host holds the data.
func (r homeRecord) elsewhere() bool { return r.Host != "" && !r.Here }

// outdates reports whether this host is the home, and an order does not know that, as after a restore of the database.
func (r homeRecord) outdates(ordered *wire.Home) bool {
	return r.Here && (ordered == nil || ordered.Number < r.Number || ordered.Number == r.Number && !ordered.Here)
}

// home decides whether the host may run the service at all.
type home struct {
	folder folder.Folder
	loop   *eventloop.Loop

	record, stored homeRecord
	lost           bool // the host was the home, and no longer has the record
	dismissed      bool // the fleet has revoked the host's certificate, so the host would not hear of a new home

	asidePaths []string
	asideSizes *eventloop.Job[[]model.SetAside]
}

func (h *home) load() error {
	text, err := os.ReadFile(h.folder.Home())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		err = json.Unmarshal(text, &h.stored)
	}
	h.record = h.stored
	return err
}

// checkVolumes notices at the keeper's start that the volumes of the home are gone, as when their disk is not mounted, or that
// they are back. base is what the host ran last, or nil.
func (h *home) checkVolumes(base *wire.Instance) {
	if h.record.Emptied {
		h.record.Emptied = !volumes.HaveContent(h.folder)
	} else if h.record.Here && base != nil && len(base.Revision.Service.Volumes) > 0 {
		h.record.Emptied = len(volumes.Names(h.folder)) == 0
	}
}

func (h *home) follow(ordered *wire.Home, cluster string) {
	h.record, h.lost = h.record.follow(ordered, cluster)
}

// save syncs the record if it has changed.
func (h *home) save() error {
	if h.record == h.stored {
		return nil
	}
	text, _ := json.Marshal(h.record) // strings, numbers and a time
	if err := errors.Join(h.folder.Create(), atomicfile.WriteOwned(h.folder.Home(), text)); err != nil {
		return fmt.Errorf("the host cannot store which host is the home: %w", err)
	}
	h.stored = h.record
	return nil
}

// barred says why the host must not run the service on the volumes that it has; "" if it may.
func (h *home) barred() string {
	switch name := h.folder.Environment(); {
	case h.lost, h.record.Emptied:
		return fmt.Sprintf("this host is the home, but its disk no longer has the data; bring it back with: forgeyard env restore %s; "+
			"or start with what is there: forgeyard env home %[1]s HOST", name)
	case h.record.elsewhere():
		return fmt.Sprintf("%s holds the data, so this host's volumes are outdated", h.record.Host)
	}
	return ""
}

// halts reports whether nothing may run.
func (h *home) halts() bool { return h.barred() != "" || h.dismissed && h.record.Here }

// survey notes when the host first has volumes, and measures the folders that no longer serve.
func (h *home) survey() {
	if info, err := os.Stat(h.folder.Volumes()); err != nil {
		h.record.VolumesSince = time.Time{}
	} else if h.record.VolumesSince.IsZero() {
		h.record.VolumesSince = info.ModTime().UTC()
	}
	if h.record.Number == 0 {
		return
	}
	paths := volumes.SetAside(h.folder, h.record.elsewhere())
	if paths = paths[:min(len(paths), wire.MaxSetAside)]; !slices.Equal(paths, h.asidePaths) {
		h.asidePaths = paths
		h.asideSizes = eventloop.Start(h.loop, func(context.Context) (sizes []model.SetAside) {
			for _, path := range paths {
				sizes = append(sizes, model.SetAside{Path: path, Bytes: volumes.Size(path)})
			}
			return sizes
		})
	}
	if len(paths) > 0 {
		h.loop.WakeAt(time.Now().Add(surveyEvery))
	}
}

// report adds what is stored. cluster is the one whose orders the host obeys.
func (h *home) report(r *wire.Report, cluster string) {
	if stored, _ := h.stored.follow(nil, cluster); stored.Number > 0 {
		r.Home = &stored.Home
	}
	r.VolumesSince = h.record.VolumesSince
	if h.asideSizes != nil {
		r.SetAside = h.asideSizes.Result
	}
	if h.lost || h.record.Emptied {
		r.Problem = cmp.Or(r.Problem, h.barred())
	}
}
