// This file finds out whether another site, a copy of this cluster, uses the artifact store, by writing a question into the store and waiting for an
// answer. The two sites may share nothing else. Unlike a heartbeat, this needs no clock and writes nothing while no site is asking.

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
	// Glance is how long to wait for another copy of the cluster to answer while computing a recovery plan. It is short, because a client waits at most three
	// seconds for a plan.
	Glance = 1200 * time.Millisecond

	lookEvery = 100 * time.Millisecond
)

// Each request to a bucket is billed, so a daemon looks for a question only every bucketPoll, and the asker waits longer.
// At this interval the polls of three daemons add up to 194,000 requests a month.
const (
	bucketPoll     = 40 * time.Second
	bucketPatience = bucketPoll + 5*time.Second
)

// RecoveryTimeout is the time that a client should allow a recovery, including the wait for another copy of the cluster to answer.
const RecoveryTimeout = time.Minute + bucketPatience

// pollsBucket reports whether a daemon must read the question again, given the time since its last read. Every daemon polls, because a clone of some of the
// fleet's machines would regard the other daemons as its own, and because the leader may be the one that cannot reach the bucket.
func pollsBucket(feature fsm.FeatureVersion, since time.Duration) bool {
	// Below feature version 9, always poll. A restored copy of this fleet may run a Forgeyard release before 0.9.0, which waits for an answer only for the
	// duration Patience.
	return feature < fsm.Feature9 || since >= bucketPoll
}

type question struct {
	ID   string              `json:"id"`
	From []fsm.IncarnationID `json:"from"` // the daemons of the fleet that asks, which must not answer their own question
}

type answer struct {
	Question string            `json:"question"`
	Node     string            `json:"node"`
	Process  fsm.IncarnationID `json:"process"`
}

// ask writes a question into the store and waits for a daemon of another copy of the cluster to answer. It returns that daemon, or "" if none answers in
// time. The function own lists this fleet's own daemons.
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
		// Check the list of our own daemons again, because one of them may have restarted with a new ID meanwhile.
		if a.Question == q.ID && !slices.Contains(own(), a.Process) {
			user = "daemon " + fsm.Clip(a.Node, 64)
		}
	}
	var standing question
	if err := readNote(ctx, notes, questionNote, &standing); err != nil && user == "" {
		return "", err
	}
	if standing.ID == q.ID { // Remove the question only if it is still ours. A leftover one is harmless, because a question's ID is never reused.
		_ = notes.RemoveNote(ctx, questionNote)
		_ = notes.RemoveNote(ctx, answerNote)
	} else if user == "" {
		return "", errAskedTwice
	}
	return user, nil
}

// Answer tells any restored copy of this cluster that asks that this fleet uses the artifact store, until ctx is done. It needs neither PostgreSQL nor a
// quorum.
func (k *Keeper) Answer(ctx context.Context) {
	var answered string
	var looked time.Time
	everySecond(ctx, func() {
		now := time.Now()
		if isBucket(k.URL) && !pollsBucket(k.View().Feature, now.Sub(looked)) {
			return
		}
		// After a failure, retry in a second, because the fleet that asks will not wait until the next regular poll.
		if k.answerOnce(ctx, &answered) == nil {
			looked = now
		}
	})
}

// answerOnce answers the pending question of whether the artifact store is in use, unless this fleet asked it or it was already answered. The parameter
// answered holds the ID of the last answered question.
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
