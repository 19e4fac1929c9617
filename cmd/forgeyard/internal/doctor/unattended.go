// This file implements the checks of what a fleet needs in order to run unattended: room in the artifact store, a
// retention policy, and a receiver for notifications.

package doctor

import (
	"fmt"
	"net/url"
	"strings"
	"syscall"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/transport/filesystem"
)

// Thresholds of the artifact store. docs/reference/doctor.md lists them.
const (
	ampleSpace  = 20 << 30 // free bytes that are enough on a disk of any size
	ampleInodes = 100_000
	fewInodes   = 100
	largeStore  = 5 << 30 // the size of the artifact store, in bytes, from which doctor suggests a retention policy
)

const retentionAdvice = `retention: (releases: "720h")`

// Settings holds the parts of the local daemon's configuration that doctor checks.
type Settings struct {
	// Installed is true if `forgeyard init` created the fleet. It is false for a development fleet, which needs no notification receiver.
	Installed        bool
	ReportsFailures  bool // some notification receiver is subscribed to findings about the fleet
	KeepsAllReleases bool
	StoreDir         string // "" unless the artifact store is a directory
}

// SettingsOf extracts from cfg the settings that doctor checks.
func SettingsOf(cfg config.Config) Settings {
	s := Settings{Installed: strings.HasSuffix(cfg.DataDir, "/var/lib/forgeyard"), KeepsAllReleases: cfg.Retention.Releases == 0}
	for _, r := range cfg.Notify.Receivers {
		s.ReportsFailures = s.ReportsFailures || r.WantsFleet()
	}
	if u, err := url.Parse(cfg.CAS.URL); err == nil && u.Scheme == "file" {
		s.StoreDir = u.Path
	}
	return s
}

// measureSpace returns zeros if the directory cannot be measured. It blocks if the file system hangs.
func measureSpace(dir string) diagnosis.Space {
	var fs syscall.Statfs_t
	if dir == "" || syscall.Statfs(dir, &fs) != nil {
		return diagnosis.Space{}
	}
	s := diagnosis.Space{Size: fs.Blocks * uint64(fs.Bsize), Free: fs.Bavail * uint64(fs.Bsize), Inodes: fs.Files, FreeInodes: fs.Ffree}
	if device, err := filesystem.Device(dir); err == nil {
		s.ID = filesystem.ID(device)
	}
	return s
}

// spaceSeverity returns "" if a file system has enough room, or was not measured.
func spaceSeverity(s diagnosis.Space) health.Severity {
	switch {
	case s.Size == 0:
		return ""
	case s.Free < diskFailure, s.Inodes > 0 && s.FreeInodes < fewInodes:
		return failure
	case s.Free < max(diskWarning, min(s.Size/10, ampleSpace)), s.FreeInodes < min(s.Inodes/10, ampleInodes):
		return warning
	}
	return ""
}

// hasRecovered reports whether a file system has 1.5 times the required free space, so that its alarm will not return
// at once.
func hasRecovered(s diagnosis.Space) bool {
	s.Free, s.FreeInodes = s.Free/3*2, s.FreeInodes/3*2
	return spaceSeverity(s) == ""
}

// storeSpace checks the artifact store's free space. It gives one finding for all nodes, because they share the store.
func storeSpace(in Input) []health.Finding {
	for _, n := range in.Nodes {
		s := n.StoreSpace
		f := health.Finding{
			Code: codeStoreSpace, Severity: spaceSeverity(s), Summary: "the artifact store is nearly full",
			Evidence: fmt.Sprintf("%d of %d MiB are free", s.Free>>20, s.Size>>20),
			Fix:      "enlarge its disk, or delete releases: forgeyard release prune PROJECT --keep 10, then forgeyard gc run",
		}
		switch f.Severity {
		case "":
			continue
		case failure:
			f.Summary = "the artifact store is full"
		}
		if s.FreeInodes < s.Inodes/10 {
			f.Evidence += fmt.Sprintf(", and %d of %d inodes", s.FreeInodes, s.Inodes)
		}
		if in.Settings.KeepsAllReleases {
			f.Fix += "; to have old releases deleted from now on, set " + retentionAdvice
		}
		if d, shared := in.hostDisk(n.Name, s); shared && d.Low {
			f.Fix = sharedDiskAdvice(d)
		}
		return []health.Finding{f}
	}
	if in.Settings.KeepsAllReleases && in.Database.StoredBytes >= largeStore {
		return []health.Finding{{
			Code: codeNoRetention, Severity: note, Fix: "to delete unneeded releases after 30 days, set " + retentionAdvice,
			Summary: fmt.Sprintf("the artifact store has grown to %d GiB, and releases are never deleted", in.Database.StoredBytes>>30),
		}}
	}
	return nil
}

func receivers(in Input) []health.Finding {
	if !in.Settings.Installed || in.Settings.ReportsFailures {
		return nil
	}
	return []health.Finding{{
		Code: codeNobodyTold, Severity: note, Summary: "no receiver is notified when the fleet fails",
		Fix: "add one to notify.receivers; see: forgeyard explain " + codeNobodyTold,
	}}
}
