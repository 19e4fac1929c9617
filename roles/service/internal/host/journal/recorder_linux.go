// This file makes the rounds: it decides when to scan, and in which order the changed files are stored.

package journal

import (
	"cmp"
	"errors"
	"hash/maphash"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/forgeyard/forgeyard/roles/internal/pglog"
)

const (
	// sweepEvery is how often all folders are listed, because a write through mmap causes no event.
	sweepEvery = 10 * time.Minute
	// roundWork is how long a round goes on with files or with a sweep.
	roundWork = 500 * time.Millisecond
	// restFactor times the duration of a scan passes until the next one, but at most longestRest.
	restFactor, longestRest = 20, 5 * time.Minute
	// overdue is how long a change may fail to be stored before that is a problem.
	overdue = 10 * time.Minute
	// A file may fail maxFailures times before an order stops waiting for it.
	maxFailures = 3
)

// recorder is the state of a job that records changes.
type recorder struct {
	Job
	seed   maphash.Seed
	buffer []byte
	work   time.Duration // roundWork, except in tests

	tops       []*node
	known      map[identity]*node
	visits     map[*node]*visit
	gone       map[*node]bool // missing from their paths; they are removed unless this round finds them elsewhere
	removed    []*node        // in this round
	dirty      map[*node]bool // the files whose content or attributes are to be stored
	unreadable map[*node]*trouble
	lastID     uint64

	inotify int
	watched map[int]*node
	// isBlind is true if some folder has no watch, and hasSharedWrite if a file with several names has been written.
	isBlind, hasSharedWrite bool
	scanAt, sweepAt         time.Time
	sweep                   []*node // the folders that the present sweep has yet to list

	isFirstScan, hasBase bool
	// seen is the time up to which the index has all changes, and complete the time up to which the rounds have them.
	seen, complete time.Time
	orderedAt      time.Time // what seen was at the last order that waits for files

	// These belong to the present round.
	out    records
	began  time.Time
	budget int
}

// trouble says why something is not stored.
type trouble struct {
	since time.Time
	cause error
}

func newRecorder(j Job) (*recorder, error) {
	r := &recorder{
		Job: j, seed: maphash.MakeSeed(), buffer: make([]byte, chunkSize), known: map[identity]*node{},
		visits: map[*node]*visit{}, gone: map[*node]bool{}, dirty: map[*node]bool{}, unreadable: map[*node]*trouble{},
		watched: map[int]*node{}, isFirstScan: true, work: roundWork, sweepAt: time.Now().Add(sweepEvery),
	}
	r.inotify, _ = unix.InotifyInit1(unix.IN_NONBLOCK | unix.IN_CLOEXEC) // Without it, every watch fails.
	for _, path := range j.Paths {
		root, err := os.OpenRoot(filepath.Join(j.Root, path))
		var f *os.File
		if err == nil {
			r.tops = append(r.tops, &node{
				name: path, kind: unix.S_IFDIR, folder: &folder{root: root, children: map[string]*node{}},
			})
			f, err = root.Open(".")
		}
		if err != nil {
			r.close()
			return nil, err
		}
		s, _ := stat(f, "") // If it fails, the folder is reported as unreadable.
		r.tops[len(r.tops)-1].stamp, _ = s.stamp, f.Close()
	}
	return r, nil
}

func (r *recorder) close() {
	_ = unix.Close(r.inotify) // These were only read.
	for _, top := range r.tops {
		_ = top.folder.root.Close()
	}
}

func (r *recorder) newID() uint64 {
	r.lastID++
	return r.lastID
}

// next carries out an order.
func (r *recorder) next(o pglog.Order) (batch pglog.Batch, err error) {
	r.began, r.budget, batch.Since = time.Now(), o.Budget, r.complete
	r.findChanges(o.Kind != pglog.Continue || r.isFirstScan)
	r.isFirstScan = false
	var rounds records
	switch o.Kind {
	case pglog.BeginBase:
		r.beginBase()
	case pglog.EndBase:
		r.endRound(&rounds, "", false)
		batch.Skipped = rounds.Len()
		err = r.endBase()
	}
	if o.Kind == pglog.EndBase || o.Kind == pglog.Flush {
		r.orderedAt = r.seen
		for n := range r.dirty {
			n.file.isOwed, n.file.failures = true, 0
		}
	}
	complete := r.seen.Add(-quiet)
	if r.hasBase {
		batch.HasMore = r.storeFiles()
		complete = r.describeBacklog(&batch, complete)
	}
	r.endRound(&rounds, o.Note, o.Kind != pglog.Continue)
	if complete.After(r.complete) || r.complete.After(r.began) { // The clock may have been set back.
		r.complete = complete
	}
	batch.Rounds, batch.Complete = rounds.Bytes(), r.complete
	if r.isBlind {
		batch.Problem = "the volumes have more folders than the host may watch; raise fs.inotify.max_user_watches " +
			"and fs.inotify.max_user_instances"
	}
	return batch, err
}

// endRound moves the records into a round. Before the first base backup, nothing could be done with them.
func (r *recorder) endRound(rounds *records, note string, isNeeded bool) {
	if !r.hasBase {
		r.out.Reset()
	}
	if r.out.Len() > 0 || isNeeded {
		rounds.add(record{Op: opRound, Time: time.Now().UTC(), Since: r.complete.UTC(), Note: note}, r.out.Bytes())
	}
	r.out = records{}
}

// findChanges updates the index. It scans all folders if it is told to, or if the events may not show everything.
func (r *recorder) findChanges(scans bool) {
	lacksEvents := !r.readEvents()
	scans = scans || lacksEvents || (r.isBlind || r.hasSharedWrite) && !r.began.Before(r.scanAt)
	if scans {
		r.isBlind, r.hasSharedWrite, r.sweep, r.sweepAt = false, false, nil, r.began.Add(sweepEvery)
		for _, top := range r.tops {
			r.planDeep(top)
		}
	}
	r.updateStructure()
	if scans {
		r.scanAt = r.began.Add(min(restFactor*time.Since(r.began), longestRest))
	}
	if scans || !r.isBlind && len(r.visits) == 0 {
		r.seen = r.began
	}
	if len(r.sweep) == 0 && !r.began.Before(r.sweepAt) {
		r.sweep, r.sweepAt = slices.Clone(r.tops), r.began.Add(sweepEvery)
	}
	for len(r.sweep) > 0 && time.Since(r.began) < r.work {
		dir := r.sweep[0]
		r.sweep, r.plan(dir).all = r.sweep[1:], true
		r.updateStructure()
		for _, child := range dir.folder.children {
			if child.folder != nil {
				r.sweep = append(r.sweep, child)
			}
		}
	}
}

// storeFiles stores the dirty files that are due: databases first, then small files, and then the longest waiting. It
// reports whether the round's budget has left some over.
func (r *recorder) storeFiles() (hasMore bool) {
	rank := func(n *node) int {
		switch {
		case n.file.database != nil && n.file.cursor == 0:
			return 0
		case n.isLarge():
			return 3
		case n.isManifest():
			return 2
		}
		return 1
	}
	order := func(a, b *node) int { return cmp.Or(rank(a)-rank(b), a.file.triedAt.Compare(b.file.triedAt)) }
	r.budget += r.out.Len()
	r.began = time.Now()
	for _, n := range slices.SortedFunc(maps.Keys(r.dirty), order) {
		f := n.file
		if r.gone[n] || r.began.Before(f.dueAt) && !f.isOwed {
			continue
		}
		if rank(n) > 0 && r.isFull() {
			return true
		}
		f.triedAt = time.Now()
		switch err := r.store(n); {
		case err == nil:
			f.failures, f.isOwed = 0, false
		case errors.Is(err, errUnfinished):
			hasMore = true
		case errors.Is(err, errLater):
		default:
			f.failures, f.cause = f.failures+1, err
			if errors.Is(err, errMoved) {
				r.suspect(n)
			}
		}
	}
	return hasMore
}

func (r *recorder) isFull() bool { return r.out.Len() >= r.budget || time.Since(r.began) >= r.work }

// describeBacklog says what the batch lacks. It returns the time up to which the rounds have all changes, except for
// those of the files that it names.
func (r *recorder) describeBacklog(batch *pglog.Batch, seen time.Time) (complete time.Time) {
	complete = seen
	delay := func(n *node, every time.Duration, t trouble) {
		d := pglog.Delay{
			Path: n.path(), Every: every.Round(time.Second), IsDatabase: n.file != nil && n.file.database != nil,
		}
		if t.cause != nil && time.Since(t.since) >= overdue {
			d.Problem = t.cause.Error()
		}
		batch.Delays = append(batch.Delays, d)
	}
	for n := range r.dirty {
		f := n.file
		if f.isOwed && f.failures < maxFailures && !r.gone[n] {
			batch.IsOwing = true
		} else if f.isOwed && f.database != nil {
			batch.Unstored = n.path() + ": " + f.cause.Error()
		}
		switch isExcepted := n.isLarge() && f.database == nil || f.rest > 0 || f.failures >= maxFailures; {
		case r.gone[n]:
		case !isExcepted && f.since.Before(complete):
			complete = f.since
		case isExcepted && max(f.rest, time.Since(f.since)) >= pglog.MaxLoss/2:
			delay(n, f.rest, trouble{f.since, f.cause})
		}
	}
	for n, t := range r.unreadable {
		delay(n, 0, *t)
	}
	slices.SortFunc(batch.Delays, func(a, b pglog.Delay) int {
		return cmp.Or(cmp.Compare(b.Problem, a.Problem), cmp.Compare(b.Every, a.Every), cmp.Compare(a.Path, b.Path))
	})
	batch.Delays = batch.Delays[:min(len(batch.Delays), pglog.MaxDelays)]
	return complete
}
