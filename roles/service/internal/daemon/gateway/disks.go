// This file sanitizes a host's report about its disks before it is stored.

package gateway

import (
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

const maxDisks = 64

// storableDisks limits the number of disks that a host has reported, and drops impossible values. It also drops duplicate paths, which a metric must not have.
func storableDisks(reported []model.Disk) (disks []model.Disk) {
	seen := map[string]bool{}
	for _, d := range reported[:min(len(reported), maxDisks)] {
		d.Path, d.Environments = store.Text(d.Path, maxText), d.Environments[:min(len(d.Environments), maxEnvironments)]
		for i, name := range d.Environments {
			d.Environments[i] = store.Text(name, 129)
		}
		d.ID, d.Contents, d.Left = store.Text(d.ID, 64), storableContents(d.Contents), storableContents(d.Left)
		if d.Free >= 0 && d.Size > 0 && d.FreeInodes >= 0 && !seen[d.Path] {
			disks, seen[d.Path] = append(disks, d), true
		}
	}
	return disks
}

func storableContents(all []model.DiskContent) []model.DiskContent {
	all = all[:min(len(all), model.MaxDiskContents)]
	for i, c := range all {
		c.Kind, c.Environment, c.Path = model.ContentKind(store.Text(string(c.Kind), 32)),
			store.Text(c.Environment, 129), store.Text(c.Path, maxText)
		all[i] = c
	}
	return all
}
