// This file tests garbage collection. Referenced blobs stay, others are deleted after the grace period, and no race loses a blob.

package artifact

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/exclusive"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// scope is a fake cluster-wide lock that a test can take away from its holder.
type scope struct {
	mu        sync.Mutex
	steps     int // the number of steps still allowed; negative means unlimited
	completed int
}

func (s *scope) Check() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.steps == 0 {
		return cluster.ErrFenced
	}
	s.steps--
	return nil
}

func (s *scope) Complete(ctx context.Context) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.completed++
	return ctx.Err()
}

func (p *plane) collector(s Store, held *scope) *Collector {
	p.Helper()
	c, err := NewCollector(CollectorConfig{
		Store: s, DB: p.db, Grace: MinGrace, Begin: func(context.Context) (Scope, error) { return held, nil },
	})
	require.NoError(p, err)
	return c
}

func unlimited() *scope { return &scope{steps: -1} }

func TestCollectorDeletesOnlyUnreferencedBlobs(t *testing.T) {
	p := newPlane(t)
	for _, c := range []struct {
		name string
		test func(*testing.T, *plane)
	}{
		{"named stays and the rest goes", collectNamed},
		{"a lost scope stops it", collectUntilFenced},
		{"a successor stops it", collectAfterASuccessor},
		{"failures stop it", collectFailures},
		{"pages of references", collectPages},
		{"while blobs are stored again", collectRace},
		{"every digest of the schema is marked", collectSchema},
	} {
		t.Run(c.name, func(t *testing.T) { c.test(t, p.in(t)) })
	}
}

func collectNamed(t *testing.T, p *plane) {
	eachStore(t, func(t *testing.T, r *rig) {
		p := p.in(t)
		source, output, garbage, young := []byte("source"+t.Name()), []byte("output"+t.Name()), []byte("garbage"), []byte("young")
		d := put(t, r, source)
		lease := p.run(&d)
		p.artifact(lease, "out", put(t, r, output))
		l := p.logs(r, p.db)
		_, err := l.Append(t.Context(), Place{lease, agent, 0}, []byte("log of "+t.Name()))
		require.NoError(t, err)
		put(t, r, garbage)
		c := p.collector(r, unlimited())
		before, err := c.Last(t.Context())
		require.NoError(t, err)
		report, err := c.Collect(t.Context(), false)
		require.NoError(t, err)
		require.EqualValues(t, 4, report.Blobs)
		require.Zero(t, report.Garbage, "the grace period has just begun")

		r.pass(MinGrace + time.Second)
		put(t, r, young)
		dry, err := c.Collect(t.Context(), true)
		require.NoError(t, err)
		require.EqualValues(t, 1, dry.Garbage)
		require.EqualValues(t, len(garbage), dry.Reclaimed)
		require.Zero(t, dry.Deleted)
		holds(t, r, garbage)

		report, err = c.Collect(t.Context(), false)
		require.NoError(t, err)
		require.EqualValues(t, 5, report.Blobs)
		require.EqualValues(t, 1, report.Deleted)
		require.EqualValues(t, len(garbage), report.Reclaimed)
		last, err := c.Last(t.Context())
		require.NoError(t, err)
		require.True(t, last.Finished.After(before.Finished), "a dry run is not written down")
		require.Equal(t, report.Deleted, last.Last.Deleted)
		require.Equal(t, report.At.UnixMicro(), last.Last.At.UnixMicro())
		_, err = r.Stat(t.Context(), model.DigestOf(garbage))
		require.ErrorIs(t, err, ErrMissing)
		holds(t, r, source)
		holds(t, r, output)
		holds(t, r, young)
		text, _ := p.read(l, lease, 0)
		require.Equal(t, "log of "+t.Name(), text)

		r.pass(MinGrace)
		p.fenced(`DELETE FROM forge.log_chunks WHERE lease_id = $1::text::uuid`, lease)
		p.fenced(`DELETE FROM forge.artifacts WHERE lease_id = $1::text::uuid`, lease)
		report, err = c.Collect(t.Context(), false)
		require.NoError(t, err)
		require.EqualValues(t, 3, report.Deleted)
		require.Len(t, all(t, r), 1, "the source is still named by its run")
	})
}

func collectUntilFenced(t *testing.T, p *plane) {
	r := newFileRig(t)
	for i := range 10 {
		put(t, r, fmt.Appendf(nil, "garbage %d", i))
	}
	r.pass(DefaultGrace)
	held := &scope{steps: len(markSQL) + 4}
	report, err := p.collector(r, held).Collect(t.Context(), false)
	require.ErrorIs(t, err, cluster.ErrFenced)
	require.EqualValues(t, 4, report.Deleted)
	require.Len(t, all(t, r), 6)
	require.Equal(t, 1, held.completed)
}

// numbered is a fake cluster-wide lock with an epoch. Its holder never learns that it has lost the lock.
type numbered struct {
	*scope
	at      fence
	checked func() // is called after each Check
}

func (n numbered) fence() fence { return n.at }

func (n numbered) Check() error {
	defer n.checked()
	return n.scope.Check()
}

func collectAfterASuccessor(t *testing.T, p *plane) {
	r := newFileRig(t)
	for i := range 3 {
		put(t, r, fmt.Appendf(nil, "garbage %d", i))
	}
	r.pass(DefaultGrace)
	collect := func(s Store, at fence, checked func()) (model.Report, error) {
		c, err := NewCollector(CollectorConfig{Store: s, DB: p.db, Grace: MinGrace, Begin: func(context.Context) (Scope, error) {
			return numbered{unlimited(), at, checked}, nil
		}})
		require.NoError(t, err)
		return c.Collect(t.Context(), false)
	}
	checks := 0
	report, err := collect(r, fence{1, 7}, func() {
		if checks++; checks == len(markSQL)+1 { // The collector has now chosen its garbage, and is paused before the first deletion.
			// Give the newer collector an empty artifact store, so that it does not delete the blobs that the paused collector has chosen.
			_, err := collect(newFileRig(t), fence{1, 9}, func() {})
			require.NoError(t, err)
		}
	})
	require.ErrorIs(t, err, cluster.ErrFenced)
	require.EqualValues(t, 1, report.Garbage)
	require.Len(t, all(t, r), 3)

	_, err = collect(r, fence{1, 8}, func() {})
	require.ErrorIs(t, err, cluster.ErrFenced, "an earlier epoch cannot begin either")
	report, err = collect(r, fence{2, 1}, func() {})
	require.NoError(t, err, "the generation counts before the epoch")
	require.EqualValues(t, 3, report.Deleted)
}

func collectFailures(t *testing.T, p *plane) {
	r := newFileRig(t)
	put(t, r, []byte("garbage"))
	r.pass(DefaultGrace)
	held := unlimited()
	_, err := p.collector(r, held).Collect(ctxDone(), false)
	require.Error(t, err)
	require.Equal(t, 1, held.completed, "the scope is freed also when the daemon stops")
	require.Len(t, all(t, r), 1)

	_, err = NewCollector(CollectorConfig{Store: r, Grace: MinGrace - 1})
	require.Error(t, err)
	elsewhere, err := NewCollector(CollectorConfig{
		Store: r, DB: p.db, Begin: func(context.Context) (Scope, error) { return nil, exclusive.ErrHeld }, Every: time.Millisecond,
	})
	require.NoError(t, err)
	_, err = elsewhere.Collect(t.Context(), false)
	require.ErrorIs(t, err, exclusive.ErrHeld)

	loops, err := NewCollector(CollectorConfig{
		Store: r, DB: p.db, Begin: func(context.Context) (Scope, error) { return held, nil }, Every: time.Millisecond,
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { loops.Loop(ctx) })
	wg.Go(func() { elsewhere.Loop(ctx) })
	require.Eventually(t, func() bool { return len(all(t, r)) == 0 }, time.Minute, time.Millisecond, "the loop collects")
	stop()
	wg.Wait()
}

// collectPages stores more than a page of each kind of reference, so that the collector must page through them.
func collectPages(t *testing.T, p *plane) {
	r := newFileRig(t)
	lease := p.run(nil)
	name := func(kind string, i int) model.Digest { return model.DigestOf(fmt.Appendf(nil, "%s %d", kind, i)) }
	const n = markPage + 7
	p.exec(`INSERT INTO forge.log_chunks (lease_id, start, length, digest) SELECT $1::text::uuid, i, 1, sha256(convert_to('chunk ' || i, 'UTF8')) FROM generate_series(0, $2) i`, lease, n)
	p.exec(`INSERT INTO forge.artifacts (lease_id, name, run_id, job_id, path, digest, size)
		SELECT l.id, 'a' || i, j.run_id, j.id, 'out', sha256(convert_to('output ' || i, 'UTF8')), 1
		  FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id, generate_series(0, $2) i WHERE l.id = $1::text::uuid`, lease, n)
	p.exec(`INSERT INTO forge.runs (id, name, request_digest, source)
		SELECT 'S' || lpad(i::text, 25, '0'), 'run', sha256(''), sha256(convert_to('source ' || i, 'UTF8')) FROM generate_series(0, $1) i`, n)
	c := &collection{cfg: p.collector(r, unlimited()).cfg, scope: unlimited()}
	require.NoError(t, c.mark(t.Context()))
	for i := range n + 1 {
		for _, kind := range []string{"chunk", "output", "source"} {
			require.True(t, c.named.has(name(kind, i)), "%s %d", kind, i)
		}
	}
	require.False(t, c.named.has(name("chunk", n+1)))
	p.fenced(`DELETE FROM forge.runs WHERE id LIKE 'S%'`)
	p.fenced(`DELETE FROM forge.artifacts WHERE lease_id = $1::text::uuid`, lease)
	p.fenced(`DELETE FROM forge.log_chunks WHERE lease_id = $1::text::uuid`, lease)
}

// collectRace stores and references blobs that were already due for deletion, while garbage collection
// runs continuously. A referenced blob must never be missing.
func collectRace(t *testing.T, p *plane) {
	eachStore(t, func(t *testing.T, r *rig) {
		p := p.in(t)
		lease := p.run(nil)
		const n = 40
		for i := range n {
			put(t, r, content(i, 500))
		}
		r.pass(MinGrace + time.Minute)
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		var deleted int64
		var failed error
		wg.Go(func() {
			c := p.collector(r, unlimited())
			for ctx.Err() == nil && failed == nil {
				report, err := c.Collect(context.WithoutCancel(ctx), false)
				deleted += report.Deleted
				failed = err
			}
		})
		for i := range n {
			d := put(t, r, content(i, 500))
			p.artifact(lease, fmt.Sprint(i), d)
			holds(t, r, content(i, 500))
		}
		stop()
		wg.Wait()
		require.NoError(t, failed)
		for i := range n {
			holds(t, r, content(i, 500))
		}
		require.Len(t, all(t, r), n)
		t.Logf("%d of %d were deleted before they were stored again", deleted, n)
	})
}

// collectSchema checks that the collector reads every column that holds a digest.
// Otherwise the blobs that a new column refers to would be deleted.
func collectSchema(t *testing.T, p *plane) {
	rows, err := p.super.Query(t.Context(), `SELECT table_name || '.' || column_name FROM information_schema.columns
		WHERE table_schema = 'forge' AND data_type = 'bytea' ORDER BY 1`)
	require.NoError(t, err)
	var columns []string
	for rows.Next() {
		var c string
		require.NoError(t, rows.Scan(&c))
		columns = append(columns, c)
	}
	require.NoError(t, rows.Err())
	noBlob := []string{
		"deploy_targets.manifest", "fleet_backup.folder", "leases.output_tail", "promotions.request_digest",
		"read_attempts.digest", "runs.request_digest", "secret_versions.ciphertext",
	}
	marked := []string{"artifacts.digest", "log_chunks.digest", "runs.source", "source_bases.digest", "source_bases.listing", "source_changes.whole"}
	// The garbage collector need not read the two columns named here, because a run or an output also refers to their blobs.
	want := slices.Concat(noBlob, marked, []string{"source_changes.digest", "image_blobs.image"})
	slices.Sort(want)
	require.Equal(t, want, columns, "a new column: name it in markSQL and unreferencedSQL, or here as one without a blob")
	require.Len(t, markSQL, len(marked))
}

// A referenced blob must exist after any interleaving of the steps of a Put and a collection.
func TestGCKeepsAReferencedBlobInEveryRaceWithPut(t *testing.T) {
	r := newFileRig(t)
	s := r.Store.(*fileStore)
	s.sync = func(*os.File) error { return nil } // Skip fsync, because this test simulates no crash.
	b := []byte("content")
	d := model.DigestOf(b)
	seen := map[string]int{}
	steps := []string{"put", "age", "judge", "discard", "forget", "tidy"}
	sample.Reaching(t, func(rt *rapid.T) {
		named, paused, judged := false, false, time.Time{}
		for _, step := range rapid.SliceOfN(rapid.SampledFrom(steps), 1, 12).Draw(rt, "steps") {
			seen[step]++
			switch step {
			case "put": // Store the blob, then reference it from a database row.
				_, err := s.Put(t.Context(), bytes.NewReader(b), Want{})
				require.NoError(rt, err)
				named = true
			case "age":
				r.pass(MinGrace + time.Second)
				judged = judged.Add(-MinGrace - time.Second)
			case "judge": // The garbage collector reads the clock, finds that no row refers to the blob, and pauses before deleting it.
				if !named {
					paused, judged = true, cutoff(t, s, MinGrace)
				}
			case "discard": // The paused garbage collection resumes, and tries to delete the blob.
				if paused {
					_, err := s.discard(d, judged)
					require.NoError(rt, err)
				}
			case "forget":
				named = false
			case "tidy":
				_, err := s.Tidy(t.Context(), cutoff(t, s, MinGrace))
				require.NoError(rt, err)
			}
			if named {
				_, err := ReadAll(t.Context(), s, d, int64(len(b)))
				if errors.Is(err, ErrMissing) {
					rt.Fatalf("a named blob is gone after %s", step)
				}
				require.NoError(rt, err)
			}
		}
		judged = cutoff(t, s, -time.Hour)
		_, err := s.Delete(t.Context(), d, judged)
		require.NoError(rt, err)
	}, sample.Uncounted(seen, steps...))
}
