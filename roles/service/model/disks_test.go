// This file tests when a disk counts as nearly full or as full.

package model

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDiskFullnessDependsOnFreeSpaceAndInodes(t *testing.T) {
	const mib, gib = 1 << 20, 1 << 30
	for want, d := range map[string]Disk{
		"has 5.0 GiB of 40 GiB free":                              {Free: 5 * gib, Size: 40 * gib},
		"is nearly full: 3.0 GiB of 40 GiB free":                  {Free: 3 * gib, Size: 40 * gib},
		"has 50 GiB of 2.0 TiB free":                              {Free: 50 * gib, Size: 2048 * gib},
		"is nearly full: 900 MiB of 8.0 GiB free":                 {Free: 900 * mib, Size: 8 * gib},
		"has 50 MiB of 100 MiB free":                              {Free: 50 * mib, Size: 100 * mib},
		"is full: 10 MiB of 40 GiB free":                          {Free: 10 * mib, Size: 40 * gib},
		"is full: 30 GiB of 40 GiB free, and 0 of 2500000 inodes": {Free: 30 * gib, Size: 40 * gib, Inodes: 2500000},
	} {
		d.Path = "/data"
		require.Equal(t, "the disk of /data "+want, d.String())
	}
}

func TestEnvironmentDiskUsageIgnoresUnrelatedDisks(t *testing.T) {
	h := Host{Disks: []Disk{
		{Path: "/keeper", Free: 5 << 30, Size: 1 << 40},
		{Path: "/small", Free: 90 << 20, Size: 100 << 20, Environments: []string{"shop/production"}},
		{Path: "/full", Size: 1 << 30, Environments: []string{"db/production"}},
	}}
	require.Equal(t, "/keeper", FullestDisk(h.DisksOf("shop/production")).Path)
	require.Equal(t, "/full", FullestDisk(h.DisksOf("db/production")).Path)
	require.Nil(t, FullestDisk(nil))
}
