// This file detects whether another running copy of this cluster (a site) uses the same artifact store. The store may be all that the two share,
// so one writes a question into it and waits for an answer. Unlike a heartbeat, this needs no clock, and writes nothing until a site asks.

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

// A daemon finds out whether another copy of the cluster uses the artifact store by writing a question there. These constants
// control how long it waits for an answer. If the store is a directory, every daemon polls it for questions once a second.
const (
	Patience = 2500 * time.Millisecond
	// Glance is the timeout for detecting another running copy of the cluster while a recovery is being
	// planned. It is short, because a client waits at most three seconds for the plan.
	Glance = 1200 * time.Millisecond

	lookEvery = 100 * time.Millisecond
)

// Another copy of the cluster can ask whether the artifact store is in use, by writing a note into it. Daemons
// poll for that note. Bucket requests are billed, so a bucket is polled only every bucketPoll, which makes
// 194,000 requests a month for three daemons. The asking cluster waits a little longer, for bucketPatience.
const (
	bucketPoll     = 40 * time.Second
	bucketPatience = bucketPoll + 5*time.Second
)

// RecoveryTimeout is how long a client should wait for a recovery request. It includes the time needed
// to find out whether another copy of the cluster uses the artifact store.
const RecoveryTimeout = time.Minute + bucketPatience

// pollsBucket reports whether it is time to poll the artifact store's bucket again. A copy of this cluster may have left a question
// there, to find out whether the original still runs. Every daemon polls, not just the leader, for two reasons. First, a clone of
// only some machines would mistake the remaining original daemons for its own. Second, the leader may be unable to reach the bucket.
func pollsBucket(since time.Duration) bool { return since >= bucketPoll }

type question struct {
	ID   string              `json:"id"`
	From []fsm.IncarnationID `json:"from"` // the asking fleet's own daemons, which must not answer
}

type answer struct {
	Question string            `json:"question"`
	Node     string            `json:"node"`
	Process  fsm.IncarnationID `json:"process"`
}

// ask checks whether another copy of the cluster uses the artifact store. It writes a question file to the store, and waits for a daemon of another
// copy to write an answer. It returns that daemon, or "" on a timeout. The callback `own` lists this fleet's daemons, whose answers do not count.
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
		// Ignore an answer from one of this fleet's own daemons. Fetch their list again, because a daemon may
		// have restarted under a new incarnation ID since the question was written.
		if a.Question == q.ID && !slices.Contains(own(), a.Process) {
			user = "daemon " + fsm.Clip(a.Node, 64)
		}
	}
	var standing question
	if err := readNote(ctx, notes, questionNote, &standing); err != nil && user == "" {
		return "", err
	}
	// Delete the question and answer files, unless another process has since written its own question.
	// Leftover files are harmless, because question IDs are never reused.
	if standing.ID == q.ID {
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
		if isBucket(k.URL) && !pollsBucket(now.Sub(looked)) {
			return
		}
		// Count the poll as done only if it succeeds, so that a failure is retried in a second. Another fleet
		// may be asking whether the store is in use, and would not wait for the next regular poll.
		if k.answerOnce(ctx, &answered) == nil {
			looked = now
		}
	})
}

// answerOnce tells another fleet that this artifact store is in use, if that fleet has asked. The question and the answer are
// small files in the store. *answered holds the ID of the last question that was answered, so that none is answered twice.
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
