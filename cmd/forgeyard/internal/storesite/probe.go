// This file implements the background probe of a bucket. Requests to a bucket are slow and billed, so doctor reports this probe's last result.

package storesite

import (
	"context"
	"errors"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
)

const (
	probeEvery = 4 * time.Minute
	// reprobeEvery is the interval between probes after a probe, or any other request to the bucket, has failed.
	reprobeEvery = 3 * time.Second
	// foreignEvery is the probe interval once two consecutive probes have found that another copy of the
	// cluster owns the bucket. It is longer than reprobeEvery, because that state can last for weeks.
	foreignEvery = 30 * time.Second
	probeTimeout = 15 * time.Second
)

// Condition is the result of a probe. The zero value stands for a bucket that has not been probed yet.
type Condition struct {
	Health error // the result of the store's Health method
	// Ownership is the error from checking that this fleet owns the artifact store (Keeper.Owns). The check is skipped if Health is an error.
	Ownership error
	Latency   time.Duration // Latency estimates the time of one request. It is zero if Health is an error.

	at         time.Time
	generation fsm.Generation
	foreign    int // the number of probes in a row that have returned ErrOtherSite
}

func isBucket(storeURL string) bool { return strings.HasPrefix(storeURL, "s3:") }

// BucketCondition returns the result of the last probe of the artifact store's bucket. If the store is
// a directory, ok is false, and the caller can check the directory itself.
func (k *Keeper) BucketCondition() (c Condition, ok bool) {
	if k == nil || !isBucket(k.URL) {
		return c, false
	}
	if last := k.condition.Load(); last != nil {
		c = *last
	}
	return c, true
}

// due reports whether the bucket must be probed again. The caller sets `suspect` if the last probe's result may have become outdated.
func (c Condition) due(now time.Time, generation fsm.Generation, suspect bool) bool {
	age := now.Sub(c.at)
	switch {
	case !suspect && c.foreign > 1 && generation == c.generation:
		return age >= foreignEvery
	case suspect || c.Health != nil || c.Ownership != nil:
		return age >= reprobeEvery
	}
	return generation != c.generation || age >= probeEvery
}

func (k *Keeper) probeIfDue(ctx context.Context) {
	last, _ := k.BucketCondition()
	c := Condition{generation: k.View().Generation}
	if !last.due(time.Now(), c.generation, k.suspect.Load()) {
		return
	}
	k.suspect.Store(false)
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	began := time.Now()
	if c.Health = k.blobs.Health(ctx); c.Health == nil {
		checked := time.Now()
		c.Ownership = k.Owns(ctx)
		// Estimate the artifact store's latency from the faster of the calls to Health and Owns. Either can
		// overstate it: Health may have to connect and write, and Owns also queries PostgreSQL.
		if c.Latency = checked.Sub(began); c.Ownership == nil {
			c.Latency = min(c.Latency, time.Since(checked))
		}
	}
	if errors.Is(c.Ownership, ErrOtherSite) {
		c.foreign = last.foreign + 1
	}
	c.at = time.Now()
	k.condition.Store(&c)
}
