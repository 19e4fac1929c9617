// This file finds the disks that a daemon or the artifact store shares with a host, so that each disk has only one alarm.

package doctor

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
)

// hostDisks reads the disks of the hosts, but only if a daemon's disk or the artifact store is short of space.
func (e *Examiner) hostDisks(ctx context.Context, in Input) []diagnosis.HostDisk {
	isShort := func(n diagnosis.NodeFacts) bool { return lacksSpace(n.Machine) || spaceSeverity(n.StoreSpace) != "" }
	if e.Services == nil || noDatabase(in) != "" || !slices.ContainsFunc(in.Nodes, isShort) {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	placement, _ := e.Services(ctx) // The error is ignored, because a full disk is still reported by the daemons' own disk checks.
	return placement.Disks
}

// lacksSpace reports whether a node's finding about its data directory is due to a lack of space or inodes.
func lacksSpace(m diagnosis.MachineFacts) bool {
	s := m.DiskSpace
	return s.Size > 0 && s.Free < diskWarning || s.Inodes > 0 && s.FreeInodes < fewInodes
}

// hostDisk finds the disk in the hosts' reports that is the same as the disk s of the given node.
func (in Input) hostDisk(node string, s diagnosis.Space) (_ diagnosis.HostDisk, found bool) {
	within := func(a, b, margin uint64) bool { return max(a, b)-min(a, b) <= margin }
	for _, d := range in.HostDisks {
		same := d.ID == s.ID
		// If a disk ID is missing, match the disks by machine, size and free space. Allow some tolerance,
		// because the host's figures exclude the blocks reserved for root, and are a few seconds old.
		if d.ID == "" || s.ID == "" {
			same = d.Host == node && within(d.Size, s.Size, s.Size/10) && within(d.Free, s.Free, s.Size/50)
		}
		if same && s.Size > 0 {
			return d, true
		}
	}
	return diagnosis.HostDisk{}, false
}

func sharedDiskAdvice(d diagnosis.HostDisk) string {
	return "the host " + d.Host + " shares this disk, and its finding says what uses the space: forgeyard cluster doctor --category nodes"
}

// dataDisks checks the disk of each node's data directory.
func dataDisks(in Input) []health.Finding {
	found := eachNode(disk)(in)
	for i, f := range found {
		for _, n := range in.Nodes {
			if d, shared := in.hostDisk(n.Name, n.Machine.DiskSpace); n.Name == f.Subject && lacksSpace(n.Machine) && shared && d.Low {
				found[i].Fix = sharedDiskAdvice(d)
			}
		}
	}
	return found
}

// hasOtherAlarm reports whether a finding about low disk space duplicates another alarm for the same disk. A host's
// alarm takes precedence over the artifact store's, and both take precedence over that of a daemon's data directory.
func (in Input) hasOtherAlarm(f health.Finding) bool {
	return slices.ContainsFunc(in.Nodes, func(n diagnosis.NodeFacts) bool {
		switch own := n.Machine.DiskSpace; {
		case f.Code == codeStoreSpace:
			_, shared := in.hostDisk(n.Name, n.StoreSpace)
			return shared
		case f.Code == codeDisk && f.Subject == n.Name && lacksSpace(n.Machine):
			_, shared := in.hostDisk(n.Name, own)
			return shared || own.ID != "" && own.ID == n.StoreSpace.ID && spaceSeverity(n.StoreSpace) != ""
		}
		return false
	})
}
