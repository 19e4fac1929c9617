// This file lists a node's Raft snapshots, exports its state, and reads an exported file.

package raftrecovery

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cluster/raftnode"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// These are the HTTP paths at which a running daemon lists and exports its Raft snapshots.
const (
	ListPath   = "/v1/cluster/snapshots"
	ExportPath = "/v1/cluster/snapshots/export"
)

const actionExport = "cluster.snapshot_export"

// List lists the snapshots of a node, whether it runs or not.
func List(files raftnode.Files) (model.SnapshotList, error) {
	items, err := files.Snapshots()
	return model.SnapshotList{APIVersion: apiVersion, Kind: "SnapshotList", Node: files.Self.Name, Items: items}, err
}

// Before it exports the Raft state, a daemon waits for the leader to confirm that the state is current.
// It checks every confirmationPoll for up to confirmationTimeout, which is long enough for an election.
const (
	confirmationTimeout = 2 * time.Second
	confirmationPoll    = 20 * time.Millisecond
)

// Export exports the coordination state of a running node. It sets the result's field Current if the export
// includes everything committed before the call. The parameter "now" must be the clock that the node uses.
func Export(ctx context.Context, node *raftnode.Node, now func() time.Time) (model.SnapshotExport, error) {
	ctx, cancel := context.WithTimeout(ctx, confirmationTimeout)
	defer cancel()
	asked, current := now(), false
	for !current && backoff.Sleep(ctx, confirmationPoll) == nil {
		current = node.Confirmed().After(asked)
	}
	e, err := export(node.State())
	e.Current = current
	return e, err
}

func export(state *fsm.State) (model.SnapshotExport, error) {
	v := state.View()
	if !v.Initialised() {
		return model.SnapshotExport{}, errNoState.Because("this node holds no Raft state; ask a voter")
	}
	content, err := state.EncodeSnapshot()
	return model.SnapshotExport{
		APIVersion: apiVersion, Kind: "Snapshot", ClusterID: v.ClusterID, Generation: v.Generation, Epoch: v.Epoch, Feature: v.Feature,
		Position: model.Position{Term: v.Term, Index: v.Index}, SHA256: digest(content), Content: content,
	}, err
}

func digest(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// readExport reads an exported file, which must have the digest that the operator gave.
func readExport(path, want string) (*fsm.State, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, errSnapshot.Wrap(err, "the snapshot cannot be read")
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, fsm.MaxSnapshot+1))
	if err != nil {
		return nil, errSnapshot.Wrap(err, "the snapshot cannot be read")
	}
	state, err := fsm.DecodeSnapshot(content)
	if err != nil {
		return nil, errSnapshot.Wrap(err, "%s is damaged, or is not a Raft snapshot that this Forgeyard version can read", path)
	}
	if got := digest(content); !strings.EqualFold(got, strings.TrimSpace(want)) {
		return nil, errSnapshot.Because("%s has the SHA-256 %s, not %s", path, got, want)
	}
	if !state.View().Initialised() {
		return nil, errSnapshot.Because("%s holds no cluster state", path)
	}
	return state, nil
}

// Routes returns the API routes for a daemon's Raft snapshots. `node` is nil in standalone mode.
func Routes(files raftnode.Files, node *raftnode.Node, now func() time.Time) []access.Route {
	return []access.Route{
		{
			Method: http.MethodGet, Pattern: ListPath, Permission: access.ClusterRead,
			Handler: respond(node, func(context.Context) (model.SnapshotList, error) { return List(files) }),
			Doc:     &access.Doc{Summary: "List this node's Raft snapshots", Response: access.JSONOf[model.SnapshotList]()},
		},
		{
			Doc:    &access.Doc{Summary: "Export this node's coordination state", Response: access.JSONOf[model.SnapshotExport]()},
			Method: http.MethodPost, Pattern: ExportPath, Permission: access.ClusterRecover, Audit: actionExport,
			Handler: respond(node, func(ctx context.Context) (model.SnapshotExport, error) {
				return Export(ctx, node, now)
			}),
		},
	}
}

func respond[T any](node *raftnode.Node, get func(context.Context) (T, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if node == nil {
			access.WriteError(w, errStandalone)
		} else if doc, err := get(r.Context()); err != nil {
			access.WriteError(w, err)
		} else {
			access.WriteJSON(w, http.StatusOK, doc)
		}
	}
}
