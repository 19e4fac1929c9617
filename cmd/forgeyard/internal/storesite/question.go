// Asking through the store whether another site uses it. The two sites may share nothing else. A question needs no
// clock, and unlike a heartbeat it writes nothing while nobody asks.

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

// How long a question waits. Every daemon looks for one each second.
const (
	Patience = 2500 * time.Millisecond
	// Glance is for a plan, which a client awaits for three seconds at most.
	Glance = 1200 * time.Millisecond

	lookEvery = 100 * time.Millisecond
)

type question struct {
	ID   string              `json:"id"`
	From []fsm.IncarnationID `json:"from"` // the daemons of the asking site, which do not answer
}

type answer struct {
	Question string            `json:"question"`
	Node     string            `json:"node"`
	Process  fsm.IncarnationID `json:"process"`
}

// ask returns a daemon that uses the store and is not among own; "" when none answers in time.
func ask(ctx context.Context, notes artifact.Notes, own func() []fsm.IncarnationID, patience time.Duration) (user string, err error) {
	q := question{ID: rand.Text(), From: own()}
	if err := writeNote(ctx, notes, questionNote, q); err != nil {
		return "", err
	}
	var a answer
	for end := time.Now().Add(patience); user == "" && time.Now().Before(end); {
		select {
		case <-ctx.Done():
			return "", ctx.Err()
		case <-time.After(lookEvery):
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
	everySecond(ctx, func() {
		var q question
		if readNote(ctx, k.notes, questionNote, &q) != nil || q.ID == "" || q.ID == answered || slices.Contains(q.From, k.Self.Incarnation) {
			return
		}
		if writeNote(ctx, k.notes, answerNote, answer{Question: q.ID, Node: k.Self.Name, Process: k.Self.Incarnation}) == nil {
			answered = q.ID
		}
	})
}
