// Package journal records the changes of a service's files, and applies them to a snapshot.
//
// A journal is a sequence of rounds; record.go has its format. The recorder keeps an index of the files
// (index_linux.go), learns of their changes from inotify, and writes only the blocks that differ from what it has
// written before. A large file takes several rounds, and changes only when its last one is applied. For SQLite it reads
// the pages of committed transactions (database_linux.go).
//
// restic copies the files while they change, so the recorder cannot know what a base backup has of those. After the
// copy it therefore writes them again, in a way that is right on top of that base and of any earlier one
// (base_linux.go).
//
// A [Job] runs in a helper process that has the rights of restic. It sees the owners as a snapshot does, and follows no
// link. The keeper stores the rounds with package pglog.
//
// This file defines the job and the helper's protocol.
package journal

import (
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

// Job records the changes below some folders. It answers each [pglog.Order] in its input with a [pglog.Batch], both in
// the encoding of package gob. A job with a Replay reads rounds instead, and prints a [Replayed] as JSON.
type Job struct {
	Root  string   `json:"root"`
	Paths []string `json:"paths,omitempty"` // relative to Root
	// Copies is the folder that has the copies of the SQLite databases during a base backup; see sqlite.Job.
	Copies string  `json:"copies,omitempty"`
	Replay *Replay `json:"replay,omitempty"`
}

// Replay applies the rounds that follow the position From. It takes those up to After, and then those up to Until while
// they are not later than Time.
type Replay struct {
	From  uint64    `json:"from"`
	After uint64    `json:"after"`
	Until uint64    `json:"until"`
	Time  time.Time `json:"time"`
}

// Replayed describes what a replay contains.
type Replayed struct {
	End   uint64   `json:"end"` // the position at which it has stopped
	Notes []string `json:"notes,omitempty"`
	// LacksFrom is set if changes from that time up to the wanted one were recorded only later.
	LacksFrom time.Time `json:"lacks_from,omitzero"`
}

// Run carries the job out in this process, until its input ends.
func (j Job) Run(in io.Reader, out io.Writer) error {
	if j.Replay != nil {
		result, err := replay(j.Root, *j.Replay, in)
		if err != nil {
			return err
		}
		return json.NewEncoder(out).Encode(result)
	}
	r, err := newRecorder(j)
	if err != nil {
		return err
	}
	defer r.close()
	for orders, batches := gob.NewDecoder(in), gob.NewEncoder(out); ; {
		var o pglog.Order
		if err := orders.Decode(&o); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		batch, err := r.next(o)
		if err == nil {
			err = batches.Encode(batch)
		}
		if err != nil {
			return err
		}
	}
}

// Feed returns the keeper's side of a recorder. `run` runs its job on the given streams, until its context ends.
func Feed(run func(ctx context.Context, in io.Reader, out io.Writer) error) pglog.Feed {
	return func(ctx context.Context, use func(next func(pglog.Order) (pglog.Batch, error)) error) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		theirOrders, orders := io.Pipe()
		batches, theirBatches := io.Pipe()
		exited := make(chan struct{})
		go func() {
			defer close(exited)
			err := run(ctx, theirOrders, theirBatches)
			if err == nil {
				err = io.ErrUnexpectedEOF
			}
			theirOrders.CloseWithError(err)
			theirBatches.CloseWithError(err)
		}()
		encoder, decoder := gob.NewEncoder(orders), gob.NewDecoder(batches)
		err := use(func(o pglog.Order) (batch pglog.Batch, err error) {
			if err = encoder.Encode(o); err == nil {
				err = decoder.Decode(&batch)
			}
			return batch, err
		})
		_, _ = orders.Close(), batches.Close() // Closing a pipe cannot fail.
		cancel()
		<-exited
		return err
	}
}

// Args returns the arguments with which Forgeyard's binary runs the job.
func (j Job) Args() []string {
	text, _ := json.Marshal(j) // Marshal cannot fail for strings, numbers and a moment's time.
	return []string{childmode.JournalArgument, string(text)}
}

func init() { childmode.Journal.Enter(runAsHelper) }

func runAsHelper() int {
	debug.SetGCPercent(25) // Nearly all of its memory is the index, which stays.
	var j Job
	err := json.Unmarshal([]byte(os.Args[2]), &j)
	if err == nil {
		err = j.Run(os.Stdin, os.Stdout)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}
