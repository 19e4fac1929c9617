// This file recovers the quorum, by making one stopped node the only voter of a new Raft history.

package raftrecovery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/cluster/membership"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/storesite"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const actionRecover = "cluster.recover_quorum"

// epochMargin is added to the highest known epoch when a cluster is recovered after losing its quorum. The lost voters may have issued higher epochs,
// of which no record has survived. The margin is not needed for safety, because a recovery raises the generation, which is compared before the epoch.
const epochMargin = 1000

// Source holds the operator's options for a quorum recovery, mainly where to read the cluster state from. The default is the node's own Raft store.
type Source struct {
	Snapshot string // an exported file
	SHA256   string // SHA256 is the expected digest of Snapshot.
	Database bool   // Database rebuilds the cluster's state from PostgreSQL, without a Raft snapshot.
	model.StoreChoices

	used fsm.Generation // used is the highest generation found in the fleet's backups. It is set when the fleet is restored from a backup.
}

// Plan describes the state that a recovery has found, and what it will do or has done.
type Plan struct {
	APIVersion string                   `json:"apiVersion"`
	Kind       string                   `json:"kind"`
	ClusterID  fsm.ClusterID            `json:"cluster_id"`
	Node       string                   `json:"node"`
	Source     string                   `json:"source"`
	Position   model.Position           `json:"position"` // Position is the Raft log position of the state being recovered.
	Peers      []Peer                   `json:"peers"`
	Writers    []string                 `json:"database_writers"` // nodes that write to PostgreSQL right now
	Database   model.DatabaseInspection `json:"database"`
	Store      model.StoreSurvey        `json:"store"`
	From       fsm.Generation           `json:"from_generation"`
	To         fsm.Generation           `json:"to_generation"`
	Epoch      fsm.Epoch                `json:"epoch"` // Every epoch after the recovery is higher than this one.
	Notes      []string                 `json:"notes"`
	Files      []string                 `json:"files"`               // Files lists the files to set aside.
	SetAside   string                   `json:"set_aside,omitempty"` // SetAside is the directory to which the files were moved.

	old, next *fsm.State
}

// Alive returns an error that refuses the recovery if other members are running, and nil otherwise.
func (p Plan) Alive() error {
	var alive []string
	for _, peer := range p.Peers {
		if peer.Presence != membership.Silent {
			alive = append(alive, fmt.Sprintf("%s is %s", peer, peer.Presence))
		}
	}
	if alive == nil {
		for _, node := range p.Writers {
			alive = append(alive, "node "+node+" is writing to PostgreSQL")
		}
	}
	if alive == nil {
		return nil
	}
	return errAlive.Because("%s; nothing was changed", strings.Join(alive, ", "))
}

// Plan inspects the node, its peers and the database, and returns what a recovery would do. It changes neither the node's state nor any user data.
func (s *Stopped) Plan(ctx context.Context, from Source) (p Plan, err error) {
	self := s.files.Self
	p = Plan{APIVersion: apiVersion, Kind: "QuorumRecovery", ClusterID: self.Cluster, Node: self.Name, Notes: []string{}, Files: s.existing("witness.json")}
	if err := s.identity.Usable(pki.KindNode, time.Now()); err != nil {
		return p, err
	}
	if err := config.CheckIdentity(s.cfg.IdentityDir(), config.NodeState{Cluster: self.Cluster, Node: self.Node}); err != nil {
		return p, errFounder.Wrap(err, "")
	}
	own, err := s.readSource(from, &p)
	if err != nil {
		return p, err
	}
	v := p.old.View()
	highest, err := s.inventory(ctx, &p, slices.Concat(v.Members, own.Members))
	if err != nil {
		return p, err
	}
	p.From = max(v.Generation, own.Generation, p.Database.Generation, p.Database.HighestFence.Generation, from.used)
	p.Epoch = max(v.Epoch, own.Epoch, highest) + epochMargin
	if p.To, err = storesite.NextGeneration(p.Store, p.From, from.StoreChoices); err != nil {
		return p, err
	}
	p.next, err = p.old.Refound(fsm.Refounding{
		Cluster: self.Cluster, Name: s.cfg.Cluster.Name, Generation: p.To, MinEpoch: p.Epoch, Index: p.Position.Index + 1, Term: p.Position.Term + 1,
		Founder: fsm.Member{
			Node: self.Node, Incarnation: self.Incarnation, Name: self.Name, Endpoint: fsm.Endpoint(s.cfg.Cluster.Advertise),
			Agents: fsm.Endpoint(s.cfg.Agents.Advertise), Protocol: protocol,
		},
	})
	if err != nil {
		return p, errFounder.Wrap(err, "")
	}
	p.note(from.Database, "maintenance and certificate revocations are not in PostgreSQL: set and revoke them again")
	p.note(from.Database, fmt.Sprintf("the feature version is not in PostgreSQL either, and becomes %d. "+
		"If the fleet had a later one, run once the daemon is up: forgeyard cluster activate", features.Floor))
	p.note(from.Snapshot != "", "maintenance and certificate revocations are those of the snapshot: repeat later changes")
	p.note((from.Database || from.Snapshot != "") && own.Index > v.Index,
		fmt.Sprintf("this node's own store is newer (entry %d); to use it, give neither --snapshot nor --from-database", own.Index))
	p.note(v.Initialised() && v.Feature < features.Floor,
		fmt.Sprintf("feature version %d becomes active, so older builds cannot join", features.Floor))
	p.note(v.Initialised() && v.Maintenance != fsm.Normal, fmt.Sprintf("the cluster stays in maintenance (%s)", v.Maintenance))
	p.note(p.Database.Problem != "", "the database is accepted as it is, although "+p.Database.Problem)
	return p, nil
}

func (p *Plan) note(applies bool, text string) {
	if applies {
		p.Notes = append(p.Notes, text)
	}
}

// readSource loads the Raft state that `from` selects for the recovery, and saves it in p. It also
// returns the state in this node's own Raft store, which may be empty.
func (s *Stopped) readSource(from Source, p *Plan) (own fsm.View, err error) {
	state, at, unreadable := s.files.Read()
	if unreadable == nil {
		own = state.View()
	}
	switch {
	case from.Database:
		p.old, p.Source = fsm.NewState(), "PostgreSQL alone"
	case from.Snapshot != "":
		if p.old, err = readExport(from.Snapshot, from.SHA256); err != nil {
			return own, err
		}
		v := p.old.View()
		if v.ClusterID != p.ClusterID {
			return own, errSnapshot.Because("%s belongs to cluster %s, but this node's certificate belongs to cluster %s",
				from.Snapshot, v.ClusterID, p.ClusterID)
		}
		p.Source, p.Position = "snapshot "+from.Snapshot, model.Position{Term: v.Term, Index: v.Index}
	case unreadable != nil || !own.Initialised():
		return own, errNoState.Wrap(unreadable, "%s holds no usable Raft state", s.files.Dir)
	default:
		p.old, p.Source, p.Position = state, "this node's store", at
	}
	return own, nil
}

// Recover inspects the cluster again, as Plan does, and then performs the recovery. confirm must be the cluster's ID.
func (s *Stopped) Recover(ctx context.Context, from Source, confirm string) (Plan, error) {
	if id := s.files.Self.Cluster; !strings.EqualFold(strings.TrimSpace(confirm), id.String()) {
		return Plan{}, s.refuse(ctx, actionRecover, errUnconfirmed.Because("%q is not the id of this node's cluster; nothing was changed", confirm))
	}
	p, err := s.Plan(ctx, from)
	if err == nil {
		err = p.Alive()
	}
	if err == nil {
		err = storesite.Refusal(p.Store, from.StoreChoices)
	}
	if err != nil {
		return p, s.refuse(ctx, actionRecover, err)
	}
	// Write the audit record first, so that an interrupted recovery is never left unrecorded.
	detail := fmt.Sprintf("from %s; generation %d -> %d; epochs above %d", p.Source, p.From, p.To, p.Epoch) + p.Store.Detail()
	if err := s.audit(ctx, actionRecover, "accepted", detail); err != nil {
		return p, err
	}
	if err := s.refound(ctx, &p, from.StoreChoices); err != nil {
		return p, errors.Join(err, s.audit(ctx, actionRecover, "unknown", err.Error()))
	}
	return p, nil
}

// refound starts a new Raft log after the quorum was lost. It first raises the generation in PostgreSQL, which
// blocks writes by all old members. If the recovery is repeated after that point, it raises the generation again.
func (s *Stopped) refound(ctx context.Context, p *Plan, choices model.StoreChoices) error {
	db, err := s.openStore(ctx, nil)
	if err != nil {
		return err
	}
	defer db.Close()
	if p.SetAside, err = s.newAside(); err != nil {
		return err
	}
	// Export the old state to a file first. If the recovery is interrupted before it has created the new
	// Raft store, a second attempt can import that file.
	if source, err := export(p.old); err == nil {
		if err := WriteFile(filepath.Join(p.SetAside, "source.snapshot"), source.Content); err != nil {
			return err
		}
	}
	if err := storesite.RecoverDatabase(ctx, p.Store, db, p.Database.Generation, p.To, choices); err != nil {
		return err
	}
	if err := s.setAside(p.SetAside, p.Files); err != nil {
		return err
	}
	return s.files.Found(p.next)
}
