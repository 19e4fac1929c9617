// This file resets a node, so that it can join again under a new identity.

package raftrecovery

import (
	"context"
	"path/filepath"
)

const actionReset = "node.reset"

// Reset lists the files that `node reset` will move, or has moved, out of the data directory.
type Reset struct {
	APIVersion string   `json:"apiVersion"`
	Kind       string   `json:"kind"`
	Node       string   `json:"node"`
	Files      []string `json:"files"`
	SetAside   string   `json:"set_aside,omitempty"` // SetAside is the directory to which the files were moved.
}

// PlanReset lists the files that a node reset would move aside. Certificates, the bundle cache and pending audit records stay in place.
func (s *Stopped) PlanReset() Reset {
	return Reset{
		APIVersion: apiVersion, Kind: "NodeReset", Node: s.files.Self.Name,
		Files: s.existing("witness.json", "deploy", filepath.Join("identity", "node.json")),
	}
}

// Reset moves the node's state files into a backup directory. confirm must be the node's name.
func (s *Stopped) Reset(ctx context.Context, confirm string) (r Reset, err error) {
	r = s.PlanReset()
	if confirm != r.Node {
		return r, s.refuse(ctx, actionReset, errUnconfirmed.Because("this node is %s, not %q; nothing was changed", r.Node, confirm))
	}
	if r.SetAside, err = s.newAside(); err != nil {
		return r, err
	}
	if err := s.audit(ctx, actionReset, "accepted", "set aside in "+r.SetAside); err != nil {
		return r, err
	}
	return r, s.setAside(r.SetAside, r.Files)
}
