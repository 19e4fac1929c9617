// Package storesite keeps two copies of a cluster from sharing an artifact store. Each copy, with its daemons and database, is called a site:
// for example, the live fleet and a fleet restored from its dump. A small file named "site" in the artifact store records which database and
// generation may delete blobs. A site can also ask whether the store is in use by writing a question to it, which running daemons answer.
package storesite

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

const siteNote = "site"

const (
	databaseTimeout = 2 * time.Second
	// aloneFor is how long to remember that no other copy of the cluster uses the artifact store. It saves
	// garbage collection from checking before every batch.
	aloneFor = time.Minute
)

// ErrOtherSite means that another copy of the cluster owns or uses the artifact store, so this one must not delete anything in it.
var ErrOtherSite = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-CAS-020",
	Message: "another copy of this cluster may use the artifact store, so nothing is deleted from the store",
	Hint:    "if this fleet is a restored copy, stop it and give it a store of its own; if there is no other copy: forgeyard cluster recover store",
}

// record says who owns the artifact store. It is kept in the store itself, under the name "site". The zero value means that no owner is recorded.
type record struct {
	model.StoreSite
	// Highest is the highest generation that has ever owned the store. It exceeds Generation after an operator has given the
	// store back to an earlier generation.
	Highest fsm.Generation `json:"highest_generation"`
}

// readNote decodes a note, which is a small metadata file in the artifact store. If the note is missing or damaged, it leaves the destination unchanged.
func readNote[T record | question | answer](ctx context.Context, notes artifact.Notes, name string, into *T) error {
	text, err := notes.ReadNote(ctx, name)
	var note T
	if json.Unmarshal(text, &note) == nil {
		*into = note
	}
	return err
}

func writeNote[T record | question | answer](ctx context.Context, notes artifact.Notes, name string, note T) error {
	text, err := json.Marshal(note)
	if err != nil {
		return err
	}
	return notes.WriteNote(ctx, name, append(text, '\n'))
}

// CopyName copies the record of who owns the artifact store `from` into its copy `to`, so that
// disaster recovery can take over either store. It does nothing if `to` already has an owner.
func CopyName(ctx context.Context, to, from artifact.Store) error {
	source, unknownSource := artifact.NotesIn(from)
	target, unknownTarget := artifact.NotesIn(to)
	if err := errors.Join(unknownSource, unknownTarget); err != nil {
		return err
	}
	var named record
	if err := readNote(ctx, target, siteNote, &named); err != nil || named.Generation != 0 {
		return err
	}
	if err := readNote(ctx, source, siteNote, &named); err != nil {
		return err
	}
	return writeNote(ctx, target, siteNote, named)
}

// HandOver is like CopyName for a planned move of the database from one site to another. If the old site owns the
// store `from`, the new one becomes the owner of `to`, which may be the same store.
func HandOver(ctx context.Context, to, from artifact.Store, old, next model.StoreSite) error {
	source, unknownSource := artifact.NotesIn(from)
	target, unknownTarget := artifact.NotesIn(to)
	if err := errors.Join(unknownSource, unknownTarget); err != nil {
		return err
	}
	var named record
	if err := readNote(ctx, source, siteNote, &named); err != nil {
		return err
	}
	if named.StoreSite != old {
		return CopyName(ctx, to, from)
	}
	named.StoreSite = next
	return writeNote(ctx, target, siteNote, named)
}

// Keeper stops a fleet and a restored copy of it from both using one artifact store. It implements artifact.Site, by deciding
// whether this daemon's fleet may claim the store and delete blobs. It is unrelated to the keeper process on a host.
type Keeper struct {
	DB   *store.Store
	Self cluster.Identity
	View func() cluster.View
	URL  string // cas.url

	blobs artifact.Store
	notes artifact.Notes
	// alone is when this daemon last confirmed that no other copy of the cluster uses the artifact store.
	alone atomic.Pointer[time.Time]

	condition atomic.Pointer[Condition] // the result of the last probe of the artifact store's bucket
	suspect   atomic.Bool               // true if the probe result in `condition` may be outdated
}

// Open opens the artifact store. The store will ask k for permission before it marks itself as this cluster's, and before it deletes blobs.
func (k *Keeper) Open(ctx context.Context, opts artifact.Options) (s artifact.Store, err error) {
	opts.Site, opts.Failed = k, func() { k.suspect.Store(true) }
	if s, err = artifact.Open(ctx, k.URL, k.Self.Cluster, opts); err != nil {
		return nil, err
	}
	k.blobs = s
	k.notes, err = artifact.NotesIn(s)
	return s, err
}

// claimSQL permits this database to become the owner of an empty artifact store, but only if the database has never used one. The column
// had_store records such use. Forgeyard versions before 0.3.0 did not set it, so the query also checks for rows that refer to blobs.
const claimSQL = `
UPDATE coordination.content_store SET claim_generation = (SELECT generation FROM coordination.cluster)
 WHERE NOT (had_store OR EXISTS (SELECT FROM forge.log_chunks) OR EXISTS (SELECT FROM forge.artifacts) OR EXISTS (SELECT FROM forge.releases)
            OR EXISTS (SELECT FROM forge.deploy_targets WHERE revision <> '') OR EXISTS (SELECT FROM forge.runs WHERE source IS NOT NULL))`

// MayClaim implements artifact.Site. It checks whether this cluster may take ownership of an artifact
// store that has no marker file. Its errors are retryable, so that the daemon can still start and vote.
func (k *Keeper) MayClaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	first, err := k.DB.Exec(ctx, claimSQL)
	if err != nil {
		return artifact.ErrUnavailable.Wrap(err, "the artifact store has no marker file (is it mounted?), "+
			"and PostgreSQL could not be checked for an earlier store")
	}
	if first.RowsAffected() > 0 {
		return nil
	}
	return artifact.ErrUnavailable.Because("the artifact store has no marker file, although this cluster has used a store before; is it mounted?").
		Hinted("mount it, or correct cas.url; if it is permanently lost, start with an empty store: forgeyard cluster recover store")
}

// row holds what the database records about its own identity and its artifact store.
type row struct {
	model.StoreSite
	hadStore, mayClaim bool
}

func (k *Keeper) readRow(ctx context.Context) (r row, err error) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	err = k.DB.QueryRow(ctx, `SELECT coordination.system_identifier(), current_database()::text, c.generation, s.had_store, s.claim_generation = c.generation
		FROM coordination.cluster c, coordination.content_store s`).Scan(&r.System, &r.Database, &r.Generation, &r.hadStore, &r.mayClaim)
	return r, err
}

// Owns returns ErrOtherSite unless the artifact store records this fleet's database as its owner. If the database has the right to take ownership, Owns first
// writes that record.
func (k *Keeper) Owns(ctx context.Context) error {
	// Read the database row before the artifact store's ownership record. Another daemon that is taking ownership writes
	// the record first, and then clears the row's permission to take ownership. Reading in that same order could miss both.
	own, err := k.readRow(ctx)
	if err != nil {
		return err
	}
	var found record
	if err := readNote(ctx, k.notes, siteNote, &found); err != nil {
		return err
	}
	switch {
	case found.StoreSite == own.StoreSite && own.hadStore && !own.mayClaim:
		return nil
	case found.StoreSite == own.StoreSite:
		return k.remember(ctx, own.StoreSite)
	case own.mayClaim && found.Highest < own.Generation:
		return k.name(ctx, k.notes, own.StoreSite, found)
	case found.Generation == 0:
		return ErrOtherSite.Because("the artifact store records no owner (this fleet is %s), so nothing is deleted from the store", own.StoreSite)
	}
	return ErrOtherSite.Because("the artifact store belongs to %s, but this fleet is %s, so nothing is deleted from the store", found.StoreSite, own.StoreSite)
}

func (k *Keeper) name(ctx context.Context, notes artifact.Notes, own model.StoreSite, found record) error {
	if err := writeNote(ctx, notes, siteNote, record{StoreSite: own, Highest: max(own.Generation, found.Highest)}); err != nil {
		return err
	}
	return k.remember(ctx, own)
}

// remember records in the database that this fleet owns an artifact store, and withdraws the fleet's permission to take
// ownership of one. If the permission stayed in the database, any copy of the fleet restored from a dump would have it too.
func (k *Keeper) remember(ctx context.Context, own model.StoreSite) error {
	_, err := k.DB.Exec(ctx, "UPDATE coordination.content_store SET had_store = true, "+
		"claim_generation = CASE WHEN claim_generation > $1 THEN claim_generation ELSE 0 END", int64(own.Generation))
	return err
}

// MayDelete implements artifact.Site. It checks that the artifact store's ownership file names this cluster,
// and that no other running copy of the cluster uses the store. The file alone is not enough. A copy on
// cloned machines matches the same file, and another copy may have been down when this one took ownership.
func (k *Keeper) MayDelete(ctx context.Context) error {
	if err := k.Owns(ctx); err != nil {
		return err
	}
	patience := Patience
	if isBucket(k.URL) {
		patience = bucketPatience
	}
	if at := k.alone.Load(); at != nil && time.Since(*at) < max(aloneFor, 10*patience) {
		return nil
	}
	user, err := ask(ctx, k.notes, k.Processes, patience)
	if err != nil {
		return err
	}
	if user != "" {
		return ErrOtherSite.Because("%s, which belongs to another copy of this cluster, also uses the artifact store, so nothing is deleted from the store",
			user)
	}
	now := time.Now()
	k.alone.Store(&now)
	return nil
}

// Processes returns the incarnation IDs of this fleet's daemons.
func (k *Keeper) Processes() []fsm.IncarnationID {
	all := []fsm.IncarnationID{k.Self.Incarnation}
	for _, m := range k.View().Members {
		all = append(all, m.Incarnation)
	}
	return all
}

// Follow records this fleet's database as the owner of the artifact store, at startup and after each disaster
// recovery. If the store is a bucket, Follow also probes it periodically. It runs until ctx is done.
func (k *Keeper) Follow(ctx context.Context) {
	if isBucket(k.URL) {
		// The bucket's periodic probe already checks who owns the artifact store, so no separate check is needed.
		everySecond(ctx, func() { k.probeIfDue(ctx) })
		return
	}
	settled := ^fsm.Generation(0) // Start with an impossible generation, so that the first check runs even before this node has a view.
	everySecond(ctx, func() {
		if generation := k.View().Generation; generation != settled {
			if err := k.Owns(ctx); err == nil || errors.Is(err, ErrOtherSite) { // Do not retry after ErrOtherSite, which doctor reports as a finding.
				settled = generation
			}
		}
	})
}

func everySecond(ctx context.Context, do func()) {
	tick := tasks.NewTicker(time.Second)
	defer tick.Stop()
	for {
		do()
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}
