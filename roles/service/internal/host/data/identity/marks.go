// This file lets a living fleet show itself to a recovered copy of it.
//
// The fleet's hosts renew a mark in the bucket of the database's backups. A session in the database would keep a
// provider from suspending it. The recovered fleet only watches whether the mark changes, so no clocks are compared.

package identity

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/dumps"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// RenewEvery is how often a host renews the mark. RenewWithin limits one attempt.
	RenewEvery, RenewWithin = 30 * time.Second, 10 * time.Second
	// markTime is how long a mark must stay the same before its fleet counts as gone. One renewal may fail meanwhile.
	markTime, readMarkEvery = 2*(RenewEvery+RenewWithin) + readMarkEvery, 3 * time.Second
)

// ErrNoMark means that a mark has never been written, or that the repository is of a kind that holds none.
var ErrNoMark = errors.New("the repository has no mark")

// Marks holds the marks of one environment.
type Marks interface {
	Put(ctx context.Context, name string, content []byte) error
	// Get returns [ErrNoMark] if the mark is missing.
	Get(ctx context.Context, name string) ([]byte, error)
}

// markName is a stored format, from feature version 14 on. It has the generation, so that a rehearsal on a copy does
// not pass for the owner of production's database.
func markName(o dumps.Owner) string { return fmt.Sprintf("%s.%d", o.Fleet, o.Generation) }

// Renew shows that an owner lives. Nobody reads the mark's content, which only has to differ from the last.
func Renew(ctx context.Context, marks Marks, owner dumps.Owner) error {
	ctx, cancel := context.WithTimeout(ctx, RenewWithin)
	defer cancel()
	content := fmt.Appendf(nil, "%s %s\n", time.Now().UTC().Format(time.RFC3339), rand.Text())
	return marks.Put(ctx, markName(owner), content)
}

// refuseLivingOwner returns a Dispute unless the fleet that the database's id names is known to be gone.
func (c Check) refuseLivingOwner(ctx context.Context, owner dumps.Owner) error {
	if !c.isOfThisEnvironment(owner) || c.OldFleetIsOff || c.runsApplication() {
		return nil
	}
	isRenewed, err := c.watchMark(ctx, owner)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isRenewed:
		return c.disputeAsRehearsal("the fleet that this one was recovered from still renews its mark in the bucket, " +
			"so this is a rehearsal or the old server still runs")
	case errors.Is(err, ErrNoMark) && owner == c.Owner: // An earlier attempt of this fleet has written the id.
		return nil
	case err != nil:
		return c.disputeAsRehearsal(fmt.Sprintf("the database has survived, and it is not known whether the fleet "+
			"that this one was recovered from still uses it (%.200s)", err))
	}
	return nil
}

// watchMark reports whether an owner renews its mark.
func (c Check) watchMark(ctx context.Context, owner dumps.Owner) (isRenewed bool, err error) {
	marks, err := c.OpenMarks()
	if err != nil {
		return false, err
	}
	read := func() ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		return marks.Get(ctx, markName(owner))
	}
	first, err := read()
	if err != nil {
		return false, err
	}
	_, _ = fmt.Fprintf(c.Log, "== watching for %s whether the old fleet renews its mark in the bucket\n", markTime)
	for until, isLast := time.Now().Add(markTime), false; !isLast; {
		if err := backoff.Sleep(ctx, readMarkEvery); err != nil {
			return false, err
		}
		isLast = !time.Now().Before(until)
		var mark []byte
		if mark, err = read(); err == nil && !bytes.Equal(mark, first) {
			return true, nil
		}
	}
	return false, err // Only the last read shows that nothing has changed.
}

// showPresence renews the mark during a backup, which reports a failure that the hosts' own renewals only log.
func (c Check) showPresence(ctx context.Context) {
	marks, err := c.OpenMarks()
	if err == nil {
		err = Renew(ctx, marks, c.Owner)
	}
	if err != nil && !errors.Is(err, ErrNoMark) {
		c.warn("the fleet cannot renew its mark in the bucket, so a rehearsal of the recovery may take it for lost; "+
			"let the keys write below log/ in the repository: %v", err)
	}
}
