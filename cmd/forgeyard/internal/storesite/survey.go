// This file inspects the artifact store and the release publishers before a disaster recovery. It
// finds out whether other daemons still use the store, and which generation numbers are already taken.

package storesite

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/pointers"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// maxGeneration is the highest generation that a recovery accepts. Every JSON parser can represent
// numbers up to this one exactly, and later recoveries can still increase it without overflow.
const maxGeneration = 1 << 53

var (
	errInUse = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-008", Message: "another copy of this cluster uses the artifact store; nothing was changed",
		Hint: "for a drill, give this fleet its own cas.url and publishers; to replace the other copy, stop it, or add --take-store",
	}
	errGeneration = &cluster.Error{
		Kind: cluster.MembershipConflict, Code: "FY-RECOVER-009", Message: "the generation cannot be used; nothing was changed",
		Hint: "name a higher one, or leave --generation out",
	}
	errAskedTwice = errInUse.Because("another process was also checking whether the artifact store is in use; nothing was changed, so try again")
	errEmpty      = artifact.ErrUnavailable.Because("the artifact store has no marker file: is it mounted?")
)

// Surveyor inspects the artifact store and the publishers. A fleet shares these with its earlier
// generations, and with any copies of it that were restored from a backup.
type Surveyor struct {
	Cluster    fsm.ClusterID
	URL        string // cas.url; "" when there is no store
	Publishers pointers.Publishers
	Processes  func() []fsm.IncarnationID // Processes lists this fleet's daemons. It is nil if none is running.
}

// nonClaimingSite is an artifact.Site for inspecting an artifact store without taking ownership of it.
type nonClaimingSite struct{}

func (nonClaimingSite) MayClaim(context.Context) error  { return errEmpty }
func (nonClaimingSite) MayDelete(context.Context) error { return ErrOtherSite }

// Survey inspects the artifact store and the release publishers before a disaster recovery. It makes no lasting
// change. One that does not respond yields a note instead of an error, because the disaster may have destroyed it.
func (s Surveyor) Survey(ctx context.Context, db model.DatabaseInspection, patience time.Duration) model.StoreSurvey {
	timeout := patience + time.Second
	if patience >= Patience {
		timeout = 6 * patience
		if isBucket(s.URL) {
			timeout += bucketPatience
		}
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var found []pointers.Pointer
	var wg tasks.Children
	wg.Go(func() { found = s.Publishers.Read(ctx, db.Channels) })
	out, err := s.lookAtStore(ctx, db, patience)
	wg.Wait()
	switch {
	case err != nil:
		out.Notes = append(out.Notes,
			fmt.Sprintf("the artifact store cannot be read (%v). Once it can, or to begin an empty one: forgeyard cluster recover store", err))
	case s.URL != "" && out.Site.Generation == 0:
		out.Notes = append(out.Notes,
			"the artifact store records no owner, so a fleet with an older Forgeyard may still use it. "+
				"If none does, run after the recovery: forgeyard cluster recover store")
	}
	silent := map[string]bool{}
	for _, p := range found {
		if p.Err == nil && p.Found.Cluster == s.Cluster.String() {
			out.Highest = max(out.Highest, p.Found.Generation)
		} else if p.Err != nil && !silent[p.Publisher] {
			silent[p.Publisher] = true
			out.Notes = append(out.Notes,
				fmt.Sprintf("publisher %s cannot be read (%v). If it has seen a later generation, give a higher one with --generation", p.Publisher, p.Err))
		}
	}
	return out
}

func (s Surveyor) lookAtStore(
	ctx context.Context, db model.DatabaseInspection, patience time.Duration,
) (out model.StoreSurvey, err error) {
	if s.URL == "" {
		return out, nil
	}
	blobs, err := artifact.Open(ctx, s.URL, s.Cluster, artifact.Options{Site: nonClaimingSite{}})
	if err != nil {
		return out, err
	}
	defer blobs.Close()
	notes, err := artifact.NotesIn(blobs)
	if err != nil {
		return out, err
	}
	var found record
	if err := readNote(ctx, notes, siteNote, &found); err != nil {
		return out, err
	}
	out = model.StoreSurvey{Site: found.StoreSite, Highest: found.Highest}
	switch {
	case isBucket(s.URL) && patience < Patience:
		out.Notes = []string{fmt.Sprintf("the recovery itself will wait %s to learn whether another copy of this cluster uses the bucket", bucketPatience)}
		return out, nil
	case isBucket(s.URL):
		patience = bucketPatience
	case patience >= Patience && (found.System != db.SystemIdentifier || found.Database != db.Name):
		// The artifact store's records name a different database, so another copy of the cluster is probably
		// using it. Give that copy's daemons longer to answer, since they may be busy.
		patience *= 2
	}
	own := s.Processes
	if own == nil {
		own = func() []fsm.IncarnationID { return nil }
	}
	out.InUseBy, out.Unanswered = ask(ctx, notes, own, patience)
	return out, nil
}

// Refusal returns the reason why this cluster may not take over the artifact store, or nil if it may.
func Refusal(s model.StoreSurvey, c model.StoreChoices) error {
	switch {
	case c.TakeStore:
		return nil
	case s.InUseBy != "":
		return errInUse.Because("the artifact store is in use by %s, which belongs to another copy of this cluster; nothing was changed", s.InUseBy)
	case s.Unanswered != nil && !errors.Is(s.Unanswered, errInUse):
		return errInUse.Wrap(s.Unanswered, "could not check whether another copy of this cluster uses the artifact store; nothing was changed")
	}
	return s.Unanswered
}

// NextGeneration chooses the cluster's generation after a recovery. The argument `known` is the
// highest generation recorded in Raft or in the database.
func NextGeneration(s model.StoreSurvey, known fsm.Generation, c model.StoreChoices) (fsm.Generation, error) {
	used := max(known, s.Highest)
	next := cmp.Or(c.Generation, used+1)
	switch {
	case next <= used:
		return 0, errGeneration.Because("generation %d must be higher than %d, which was used before; nothing was changed", next, used)
	case next > maxGeneration:
		return 0, errGeneration.Because("generation %d is above the limit of %d; nothing was changed", next, uint64(maxGeneration)).
			Hinted("name a lower one with --generation")
	}
	return next, nil
}

// RecoverDatabase switches db to the new generation. If the artifact store was unused, or the operator
// chose to take it over, it also lets that generation's first daemon claim the store.
func RecoverDatabase(ctx context.Context, s model.StoreSurvey, db *store.Store, from, to fsm.Generation, c model.StoreChoices) error {
	if err := Refusal(s, c); err != nil {
		return err
	}
	var claim fsm.Generation
	if c.TakeStore || s.Site.Generation != 0 {
		claim = to
	}
	if err := db.AllowStoreClaim(ctx, claim); err != nil {
		return err
	}
	return db.Recover(ctx, from, to)
}
