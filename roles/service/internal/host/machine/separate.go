// This file assigns new Unix user ids to an environment whose folder was copied from another host. Its
// old ids may already belong to a different environment on this host.

package machine

import (
	"context"
	"errors"
	"fmt"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/folder"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// sharesUser reports whether the keeper assigned r.UID and another environment's record uses the same ID. It ignores
// the IDs of real user accounts, because an operator may deliberately run several environments under one account.
func (r userRecord) sharesUser(other userRecord) bool {
	return (isAssigned(r.UID) || r.isSubordinate(r.UID)) && (r.UID == other.UID || other.isSubordinate(r.UID))
}

func (r userRecord) sharesNamespace(other userRecord) bool {
	return r.Subordinate != 0 && r.Subordinate == other.Subordinate
}

// claim records the Unix user ids with which an environment's next command will run, and when they were assigned.
type claim struct {
	userRecord
	since int64 // when the ids were assigned, in nanoseconds
}

// claimOf returns an environment's user ids, and the time at which it got them. It uses the ctime of user.json,
// because a copy of that file always gets a newer one. Ids that are not in the file yet get the latest possible time.
func claimOf(f folder.Folder) claim {
	const newest = 1<<63 - 1
	stored, _ := readUser(f) // The error is ignored here, because prepare reports a damaged record.
	c := claim{userRecord: stored, since: newest}
	if found, err := ownerOf(f.Data()); err == nil && stored.Changing == nil {
		c.userRecord = stored.follow(found)
	}
	var stat unix.Stat_t
	if c.UID == stored.UID && unix.Stat(f.User(), &stat) == nil {
		c.since = stat.Ctim.Nano()
	}
	return c
}

// overlap says which of an environment's user ids also belong to another environment.
type overlap struct {
	with            folder.Folder // the other environment, or "" if no id is shared
	user, namespace bool
}

// overlapOf checks whether the environment in f shares user ids with another environment that claimed
// them earlier. The environment that had an id first keeps it.
func (u *users) overlapOf(f folder.Folder, own claim) (o overlap) {
	for _, other := range u.folders() {
		theirs := claimOf(other)
		if other == f || theirs.since > own.since || theirs.since == own.since && other > f {
			continue
		}
		if user, namespace := own.sharesUser(theirs.userRecord), own.sharesNamespace(theirs.userRecord); user || namespace {
			o = overlap{with: other, user: o.user || user, namespace: o.namespace || namespace}
		}
	}
	return o
}

// sharing returns a warning if this environment shares Unix user ids with another. That happens only while processes
// started by an older Forgeyard version still run. Until they stop, their files are in use and cannot be given a new owner.
func (u *users) sharing(f folder.Folder) string {
	o := u.overlapOf(f, claimOf(f))
	if o.with == "" {
		return ""
	}
	return fmt.Sprintf("%s as %s, so each can read the other's files; to give it its own, run forgeyard env stop %s, and deploy it again",
		wire.SharedUser, o.with.Environment(), f.Environment())
}

// separate moves an environment to unused user ids if its ids overlap with another environment's, and updates the owners
// of its files. It also resumes an interrupted move. It does nothing while the environment has a running process.
func (u *users) separate(ctx context.Context, f folder.Folder) error {
	done, err := u.separating.Lock(ctx, string(f)) // Make the environment's other commands wait until its user ids have been changed.
	if err != nil {
		return err
	}
	defer done()
	own := claimOf(f)
	o := u.overlapOf(f, own)
	if interrupted := own.Changing != nil; interrupted && !own.Changing.Separates || !interrupted && o.with == "" {
		return nil
	}
	unlock, err := lockFolder(f, syscall.LOCK_EX)
	if errors.Is(err, ErrRunning) {
		return nil
	} else if err != nil {
		return err
	}
	defer unlock()
	r := own.userRecord
	if r.Changing == nil {
		r, err = u.reassign(f, r, o)
	}
	if err == nil {
		_, err = finishChange(f, r)
	}
	if err != nil {
		return fmt.Errorf("the environment needs a user of its own, but its files cannot be transferred to that user: %w", err)
	}
	return nil
}

// reassign gives an environment new, unused user ids. It also records that the environment's files still need a change of owner.
func (u *users) reassign(f folder.Folder, r userRecord, o overlap) (_ userRecord, err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	r.Changing = &userChange{From: r.owner, Separates: true}
	inNamespace := r.isSubordinate(r.UID)
	if o.namespace || o.user && inNamespace {
		r.Changing.FromSubordinate = r.Subordinate
		r.Subordinate, err = u.freeNamespace()
	}
	switch {
	case err != nil:
	case inNamespace:
		r.owner = owner{r.Subordinate, r.Subordinate}
	case o.user:
		r.owner, err = u.freeUser()
	}
	if err != nil {
		return r, err
	}
	return r, writeUser(f, r)
}
