// Package storesite keeps two sites of one cluster, such as the live one and a restored dump, from sharing an artifact
// store. The store's note "site" names the one database and generation that may delete in it, and running daemons
// answer whoever asks through the store whether it is in use.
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
	// aloneFor is how long to cache the result that no other site answered, so that garbage collection does not ask again for every batch.
	aloneFor = time.Minute
)

// ErrOtherSite means that another copy of the cluster owns or uses the artifact store, so this one must not delete anything in it.
var ErrOtherSite = &cluster.Error{
	Kind: cluster.MembershipConflict, Code: "FY-CAS-020", Message: "the artifact store is not this site's alone, so nothing is deleted in it",
	Hint: "if this is a copy of a site, stop it and give it a store of its own; if it is the only site: forgeyard cluster recover store",
}

// record is the content of the note "site", which names the store's owner. Its zero value means that the store has no such note.
type record struct {
	model.StoreSite
	// Highest is the highest generation that has ever owned the store. It exceeds Generation after an operator has given the
	// store back to an earlier generation.
	Highest fsm.Generation `json:"highest_generation"`
}

// readNote decodes a note. A missing or damaged note names no site, and leaves the destination unchanged.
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

// CopyName copies the "site" note from a store to its copy, so that a recovery can take over the copy as it would the
// original. A copy that already names a site is not changed.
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

// Keeper decides whether this daemon's site may claim the artifact store and delete in it. It implements artifact.Site.
type Keeper struct {
	DB   *store.Store
	Self cluster.Identity
	View func() cluster.View
	URL  string // cas.url

	blobs artifact.Store
	notes artifact.Notes
	alone atomic.Pointer[time.Time] // the time of the last question to other sites, if none answered

	condition atomic.Pointer[Condition] // condition is the last probe of a bucket.
	suspect   atomic.Bool               // suspect is set if that probe may be outdated.
}

// Open opens the store under this site's rules.
func (k *Keeper) Open(ctx context.Context, opts artifact.Options) (s artifact.Store, err error) {
	opts.Site, opts.Failed = k, func() { k.suspect.Store(true) }
	if s, err = artifact.Open(ctx, k.URL, k.Self.Cluster, opts); err != nil {
		return nil, err
	}
	k.blobs = s
	k.notes, err = artifact.NotesIn(s)
	return s, err
}

// Releases before 0.3.0 did not set had_store, so claimSQL also looks for rows that refer to blobs.
const claimSQL = `
UPDATE coordination.content_store SET claim_generation = (SELECT generation FROM coordination.cluster)
 WHERE NOT (had_store OR EXISTS (SELECT FROM forge.log_chunks) OR EXISTS (SELECT FROM forge.artifacts) OR EXISTS (SELECT FROM forge.releases)
            OR EXISTS (SELECT FROM forge.deploy_targets WHERE revision <> '') OR EXISTS (SELECT FROM forge.runs WHERE source IS NOT NULL))`

// MayClaim implements artifact.Site. Its errors are retryable, so the daemon starts and stays in the quorum.
func (k *Keeper) MayClaim(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	first, err := k.DB.Exec(ctx, claimSQL)
	if err != nil {
		return artifact.ErrUnavailable.Wrap(err, "the artifact store has no marker: is it mounted? PostgreSQL cannot say whether this cluster has had a store")
	}
	if first.RowsAffected() > 0 {
		return nil
	}
	return artifact.ErrUnavailable.Because("the artifact store has no marker, and this cluster has had a store: is it mounted?").
		Hinted("mount it, or correct cas.url; if it is lost for good, begin an empty one: forgeyard cluster recover store")
}

// row holds what the database records about its own site and its artifact store.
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

// Owns returns ErrOtherSite unless the store is recorded as this site's. If the database has the right to claim the store,
// it first records this site as the owner.
func (k *Keeper) Owns(ctx context.Context) error {
	own, err := k.readRow(ctx) // Read the row before the note, because another daemon writes the note before it gives up the right to claim.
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
		return ErrOtherSite.Because("the artifact store names no site, and this site is %s; nothing is deleted in it", own.StoreSite)
	}
	return ErrOtherSite.Because("the artifact store names %s, and this site is %s; nothing is deleted in it", found.StoreSite, own.StoreSite)
}

func (k *Keeper) name(ctx context.Context, notes artifact.Notes, own model.StoreSite, found record) error {
	if err := writeNote(ctx, notes, siteNote, record{StoreSite: own, Highest: max(own.Generation, found.Highest)}); err != nil {
		return err
	}
	return k.remember(ctx, own)
}

// remember records that the store has been claimed, and gives up the database's right to claim one. Otherwise a dump of
// this database would carry that right to another site.
func (k *Keeper) remember(ctx context.Context, own model.StoreSite) error {
	_, err := k.DB.Exec(ctx, "UPDATE coordination.content_store SET had_store = true, "+
		"claim_generation = CASE WHEN claim_generation > $1 THEN claim_generation ELSE 0 END", int64(own.Generation))
	return err
}

// MayDelete implements artifact.Site. Besides checking the ownership note, it asks whether other sites use the store. The note alone
// cannot distinguish clones of whole machines, or reveal a site that was down when this one took the store.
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
		return ErrOtherSite.Because("%s of another site uses the artifact store too; nothing is deleted in it", user)
	}
	now := time.Now()
	k.alone.Store(&now)
	return nil
}

// Processes returns the incarnation IDs of this site's daemons.
func (k *Keeper) Processes() []fsm.IncarnationID {
	all := []fsm.IncarnationID{k.Self.Incarnation}
	for _, m := range k.View().Members {
		all = append(all, m.Incarnation)
	}
	return all
}

// Follow records this site as the store's owner at the start and after each recovery, until ctx ends. It also probes a bucket.
func (k *Keeper) Follow(ctx context.Context) {
	if isBucket(k.URL) {
		everySecond(ctx, func() { k.probeIfDue(ctx) }) // The probe calls Owns.
		return
	}
	settled := ^fsm.Generation(0) // An impossible value makes the first check run without waiting for a view.
	everySecond(ctx, func() {
		if generation := k.View().Generation; generation != settled {
			if err := k.Owns(ctx); err == nil || errors.Is(err, ErrOtherSite) { // ErrOtherSite is reported as a finding.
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
