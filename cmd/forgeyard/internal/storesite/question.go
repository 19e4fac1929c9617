// This file finds out whether another site uses the store, by writing a question into the store and waiting for an
// answer. The two sites may share nothing else. Unlike a heartbeat, this needs no clock and writes nothing while nobody
// asks.

package storesite

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

const (
	questionNote = "question"
	answerNote   = "answer"
)

// These constants set how long to wait for an answer. In a directory store, every daemon checks for a question once a
// second.
const (
	Patience = 2500 * time.Millisecond
	// Glance is the wait during a plan, because a client waits at most three seconds for a plan.
	Glance = 1200 * time.Millisecond

	lookEvery = 100 * time.Millisecond
)

// Each request to a bucket is billed, so a daemon looks for a question only every bucketPoll, and the asker waits longer.
// At this interval the polls of three daemons add up to 194,000 requests a month.
const (
	bucketPoll     = 40 * time.Second
	bucketPatience = bucketPoll + 5*time.Second
)

// RecoveryTimeout is the time that a client should allow a recovery, including its wait for another site's answer.
const RecoveryTimeout = time.Minute + bucketPatience

// pollsBucket reports whether a daemon must read the question again, given the time since its last read. Every daemon
// polls, because a clone of some machines takes the others for its own, and because the leader may be the one that
// cannot reach the bucket.
func pollsBucket(feature fsm.FeatureVersion, since time.Duration) bool {
	// Below feature version 9, a copy of this site may run a release before 0.9.0, which waits only for Patience.
	return feature < fsm.Feature9 || since >= bucketPoll
}

type question struct {
	ID   string              `json:"id"`
	From []fsm.IncarnationID `json:"from"` // the daemons of the asking site, which do not answer
}

type answer struct {
	Question string            `json:"question"`
	Node     string            `json:"node"`
	Process  fsm.IncarnationID `json:"process"`
}

// ask returns a daemon that uses the store and is not among own, or "" if none answers in time.
func ask(ctx context.Context, notes artifact.Notes, own func() []fsm.IncarnationID, patience time.Duration) (user string, err error) {
	q := question{ID: rand.Text(), From: own()}
	if err := writeNote(ctx, notes, questionNote, q); err != nil {
		return "", err
	}
	var a answer
	pause := lookEvery
	if patience >= bucketPatience {
		pause = bucketPatience / 15
	}
	for end := time.Now().Add(patience); user == "" && time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(pause):
		}
		if err := readNote(ctx, notes, answerNote, &a); err != nil {
			return "", err
		}
		if a.Question == q.ID && !slices.Contains(own(), a.Process) { // one of our daemons may have restarted meanwhile
			user = "daemon " + fsm.Clip(a.Node, 64)
		}
	}
	var standing question
	if err := readNote(ctx, notes, questionNote, &standing); err != nil && user == "" {
		return "", err
	}
	if standing.ID == q.ID { // notes that stay behind do no harm: their id is never used again
		_ = notes.RemoveNote(ctx, questionNote)
		_ = notes.RemoveNote(ctx, answerNote)
	} else if user == "" {
		return "", errAskedTwice
	}
	return user, nil
}

// Answer tells other sites that this one uses the store, until ctx ends. It needs neither PostgreSQL nor a quorum.
func (k *Keeper) Answer(ctx context.Context) {
	var answered string
	var looked time.Time
	everySecond(ctx, func() {
		now := time.Now()
		if isBucket(k.URL) && !pollsBucket(k.View().Feature, now.Sub(looked)) {
			return
		}
		// After a failure the next second tries again, because the asker does not wait for the next poll.
		if k.answerOnce(ctx, &answered) == nil {
			looked = now
		}
	})
}

// answerOnce answers the pending question, unless it is this site's own or has the id in answered.
func (k *Keeper) answerOnce(ctx context.Context, answered *string) error {
	var q question
	if err := readNote(ctx, k.notes, questionNote, &q); err != nil {
		return err
	}
	if q.ID == "" || q.ID == *answered || slices.Contains(q.From, k.Self.Incarnation) {
		return nil
	}
	if err := writeNote(ctx, k.notes, answerNote, answer{Question: q.ID, Node: k.Self.Name, Process: k.Self.Incarnation}); err != nil {
		return err
	}
	*answered = q.ID
	return nil
}
