// These tests cover small logs, which are sent as part of the completion.

package runner_test

import (
	"context"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// logOf waits until a lease's log is final, and reads it from an offset as a client does.
func (d *storeDaemon) logOf(lease, offset string) (text string) {
	d.Helper()
	run := one[string](d.plane, `SELECT j.run_id FROM forge.jobs j JOIN forge.leases l ON l.job_id = j.id WHERE l.id = $1::text::uuid`, lease)
	status, _ := d.call("GET", "/v1/runs/"+run+"/jobs/job/logs?follow=true&offset="+offset, nil, &text)
	require.Equal(d, 200, status, text)
	return text
}

func TestCompletionMessageIncludesASmallLog(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	s := d.speak("a", "d1")
	const text = "one\n\xff\x00two\n"
	complete := func(lease string, whole bool) bool {
		s.say(runner.Message{Complete: &runner.Complete{Lease: lease, Outcome: model.Succeeded, Tail: []byte(text), LogBytes: int64(len(text)), WholeLog: whole}})
		c := await(s, func(m runner.Message) *runner.Completed { return m.Completed })
		require.True(t, c.Accepted)
		return c.LogStored
	}
	require.False(t, complete(d.lease("a", nil), false), "the agent ships this log itself")

	lease := d.lease("a", nil)
	require.True(t, complete(lease, true))
	require.Equal(t, text, d.logOf(lease, "0"))
	require.Equal(t, text[4:], d.logOf(lease, "4"))
	require.Empty(t, d.logOf(lease, "10"))
	_, at := d.logStream("a", lease)
	require.EqualValues(t, len(text), at, "an agent that missed the answer has nothing to send")
	require.Zero(t, one[int](d.plane, `SELECT count(*) FROM forge.log_chunks`))

	begun := d.lease("a", nil)
	stream, _ := d.logStream("a", begun)
	stream.write(0, text[:4])
	require.False(t, complete(begun, true), "a log that has a chunk goes on in chunks")
}

func TestJobCompletionWakesReadersOfAnEmptyLog(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	s := d.speak("a", "d1")
	s.say(runner.Message{Complete: &runner.Complete{Lease: d.lease("a", nil), Outcome: model.Succeeded}})
	await(s, func(m runner.Message) *runner.Completed { return m.Completed })
	require.Positive(t, d.wakes.Load())
}

func TestAgentDeletesItsLocalLogFileOnceTheLogIsStored(t *testing.T) {
	t.Parallel()
	d := newStoreDaemon(t)
	a := d.agent("a", t.TempDir(), runner.ExecutorFunc(func(_ context.Context, task runner.Task, out io.Writer) runner.Exit {
		_, _ = io.WriteString(out, task.Steps[0].Argv[1])
		return exit(0)
	}), "d1")
	for _, size := range []int{1, wire.MaxTail, wire.MaxTail + 1} {
		text := strings.Repeat("x", size)
		lease := d.lease("a", func(j *model.JobSpec) { j.Argv = []string{"echo", text} })
		require.Equal(t, text, d.logOf(lease, "0"))
		require.Eventually(t, func() bool { return spooled(t, a.dir) == 0 }, soon, time.Millisecond)
	}
}
