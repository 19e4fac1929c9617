// This file finds what has followed a snapshot: later ones of the same fleet, and those of a fleet that was restored from it.

package fleetbackup

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/internal/restic"
	"github.com/forgeyard/forgeyard/roles/internal/restorepoint"
)

// Position is a snapshot's place among the backups of its fleet. It stays meaningful after the snapshot has been deleted.
type Position struct {
	Generation uint64 `json:"generation"`
	History    uint32 `json:"history,omitempty"`
	Number     uint64 `json:"number"`
}

func positionOf(s restic.Snapshot) Position {
	return Position{Generation: s.Origin.Generation, History: s.Origin.History, Number: s.Origin.Number}
}

func (r Repository) list(ctx context.Context, dir string) (client restic.Client, l restic.Listing, err error) {
	if client, err = r.client(new(restic.Program), dir); err == nil {
		l, err = client.List(ctx)
	}
	return client, l, err
}

// Locate returns the position of the snapshot id, or zero if the repository does not have it. It keeps its scratch files in dir.
func (r Repository) Locate(ctx context.Context, id, dir string) (Position, error) {
	_, listing, err := r.list(ctx, dir)
	s, _ := listing.Find(id)
	return positionOf(s), err
}

// find returns the snapshot id. If that has been deleted, it returns one that has only its position.
func find(l restic.Listing, fleet, id string, at Position) (restic.Snapshot, error) {
	s, found := l.Find(id)
	switch {
	case found:
		return s, nil
	case at == Position{}:
		return s, fmt.Errorf("the backup repository no longer has the snapshot %s", id)
	}
	return restic.Snapshot{Origin: restorepoint.Origin{Fleet: fleet, Generation: at.Generation, History: at.History, Number: at.Number}}, nil
}

// Later returns the newest snapshot that the source of the snapshot id has taken after it, or nil. Snapshots of restored copies
// do not count. If at is zero, the repository must still have the snapshot id. Later keeps its scratch files in dir.
func (r Repository) Later(ctx context.Context, fleet fsm.ClusterID, id string, at Position, dir string) (*model.FleetSnapshot, error) {
	_, listing, err := r.list(ctx, dir)
	if err != nil {
		return nil, err
	}
	return laterThan(listing, fleet.String(), id, at)
}

func laterThan(l restic.Listing, fleet, id string, at Position) (later *model.FleetSnapshot, _ error) {
	own, err := find(l, fleet, id, at)
	switch at = positionOf(own); {
	case err != nil:
		return nil, err
	case l.Unreadable != "":
		return nil, fmt.Errorf("a snapshot cannot be read, and it may be the newest (%s)", l.Unreadable)
	}
	for _, s := range l.Complete {
		if p := positionOf(s); s.Origin.Fleet == fleet && p.Generation == at.Generation && p.History == at.History && p.Number > at.Number {
			at, later = p, &model.FleetSnapshot{ID: s.ShortID(), Time: s.Time, Build: s.Version}
		}
	}
	return later, nil
}

// Successor describes a copy of this fleet that was restored on other machines, based on that copy's newest backup.
type Successor struct {
	Time   time.Time
	Folder []byte // Folder is the encrypted archive of the restored fleet's folder.
}

// Successor looks for a copy of the fleet that was restored from the snapshot with the given id. It returns nil if there is none.
// It keeps its scratch files in dir.
func (r Repository) Successor(ctx context.Context, id, dir string) (*Successor, error) {
	return r.SuccessorAt(ctx, fsm.ClusterID{}, id, Position{}, dir)
}

// SuccessorAt is like Successor, but also works once the successor has deleted the snapshot, unless at is zero.
func (r Repository) SuccessorAt(ctx context.Context, fleet fsm.ClusterID, id string, at Position, dir string) (*Successor, error) {
	client, listing, err := r.list(ctx, dir)
	if err != nil {
		return nil, err
	}
	newest, err := successorOf(listing, fleet.String(), id, at)
	if newest == nil {
		return nil, err
	}
	if err := client.RestoreFolder(ctx, newest.ID, "/"+stateDir+"/"+folderFile, "."); err != nil {
		return nil, err
	}
	folder, err := os.ReadFile(filepath.Join(client.Dir, stateDir, folderFile))
	if err != nil {
		return nil, err
	}
	return &Successor{Time: newest.Time, Folder: folder}, nil
}

func successorOf(l restic.Listing, fleet, id string, at Position) (newest *restic.Snapshot, _ error) {
	last, err := find(l, fleet, id, at)
	if err != nil {
		return nil, err
	}
	for _, s := range l.Complete {
		restored := s.Origin.Fleet == last.Origin.Fleet && s.Origin.Generation > last.Origin.Generation
		// A copy that was restored from an earlier snapshot may still take backups, but it lacks the last writes.
		descends := s.Origin.Owns(last.Origin)
		if s.Origin.History == 0 { // 0.7.0 recorded no ancestry.
			descends = !last.Time.IsZero() && s.Time.After(last.Time)
		}
		if restored && descends && (newest == nil || newestFirst(s, *newest) < 0) {
			newest = &s
		}
	}
	return newest, nil
}
