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

// These constants time the wait for an answer to a question that was left in the artifact store. If
// the store is a directory, every daemon polls it for questions once a second.
const (
	Patience = 2500 * time.Millisecond
	// Glance is how long to wait for another copy of the cluster to answer while computing a recovery plan. It is short, because a client waits at most three
	// seconds for a plan.
	Glance = 1200 * time.Millisecond

	lookEvery = 100 * time.Millisecond
)

// A daemon polls the artifact store for a note in which another copy of the cluster asks whether the store is in use. Bucket requests are billed,
// so it polls a bucket only every bucketPoll, and the asker waits a little longer than that. Three daemons then make 194,000 requests a month.
const (
	bucketPoll     = 40 * time.Second
	bucketPatience = bucketPoll + 5*time.Second
)

// RecoveryTimeout is the time that a client should allow a recovery, including the wait for another copy of the cluster to answer.
const RecoveryTimeout = time.Minute + bucketPatience

// pollsBucket reports whether it is time to check the bucket again for a question from another copy of the
// cluster. Every daemon polls, not just the leader, for two reasons. A clone of only some of the fleet's machines
// would regard the other daemons as its own. And the leader may be the daemon that cannot reach the bucket.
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

// ask checks whether another copy of the cluster uses the artifact store. It writes a question into the store, and
// returns the foreign daemon that answers, or "" if none answers in time. The callback `own` lists this fleet's daemons.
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

// Answer replies to restored copies of this cluster, which ask whether the artifact store is still in
// use. It runs until ctx is done, and needs neither PostgreSQL nor a quorum.
func (k *Keeper) Answer(ctx context.Context) {
	var answered string
	var looked time.Time
	everySecond(ctx, func() {
		now := time.Now()
		if isBucket(k.URL) && !pollsBucket(k.View().Feature, now.Sub(looked)) {
			return
		}
		// After a failure, retry in a second, because the fleet that wrote the question will not wait for the next regular poll.
		if k.answerOnce(ctx, &answered) == nil {
			looked = now
		}
	})
}

// answerOnce checks whether another fleet has asked, through a note in the artifact store, whether the store is in use.
// If so, it writes an answer. *answered holds the ID of the last question answered, so that none is answered twice.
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
