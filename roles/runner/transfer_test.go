// These tests cover the agent's transfers of inputs, outputs and logs, including during an outage of the store.

package runner_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// An attempt fetches its source and its inputs, runs its steps, and stores its outputs, in that order, before it
// completes.
func TestAttemptFetchesInputsAndStoresOutputsBeforeCompleting(t *testing.T) {
	t.Parallel()
	w := newMemoryStore()
	c := carry(t, t.TempDir(), w, processes())
	o := shell("l1", `sh build.sh; cat out/needed out/own > out/result; echo $HOME > home; [ -d "$HOME" -a -d "$TMPDIR" ]`)
	o.Source = w.keep(t, map[string]string{"build.sh": "echo own > out/own", "out/needed": "of the source\n"})
	o.Inputs = []wire.Input{{Job: "before", Name: "thing", Path: "out", Digest: w.keep(t, map[string]string{"out/needed": "of the need\n"})}}
	o.Outputs = []model.Output{{Name: "all", Path: "out"}, {Name: "home", Path: "./home"}}
	c.begin(o)
	done := c.ends()
	require.Equal(t, model.Succeeded, done.Outcome, done.Reason)
	w.locked(func() {
		require.Len(t, w.outputs, 2, "stored before the completion")
		dest := filepath.Join(t.TempDir(), "again")
		_, err := artifact.UnpackZstd(t.Context(), strings.NewReader(string(w.blobs[w.outputs["all"].Digest])), dest, artifact.Limits{})
		require.NoError(t, err)
		b, err := os.ReadFile(filepath.Join(dest, "out", "result"))
		require.NoError(t, err)
		require.Equal(t, "of the need\nown\n", string(b), "a need's artifact takes the place of the source's file")
	})
	require.Eventually(t, func() bool {
		left, err := os.ReadDir(filepath.Join(c.dir, "work"))
		return err == nil && len(left) == 0
	}, soon, time.Millisecond, "the working directory is removed after the result was reported")
}

func TestBadInputOrOutputFailsTheAttemptWithAReason(t *testing.T) {
	t.Parallel()
	w := newMemoryStore()
	garbage := artifactmodel.DigestOf([]byte("no archive")).String()
	w.blobs[garbage] = []byte("no archive")
	absent := artifactmodel.DigestOf([]byte("absent")).String()
	c := carry(t, t.TempDir(), w, processes())
	for i, k := range []struct {
		change  func(*runner.Offer)
		outcome model.Outcome
		reason  string
	}{
		{func(o *runner.Offer) { o.Outputs = []model.Output{{Name: "report", Path: "report.xml"}} }, model.Failed, `the declared output report is missing: nothing is at "report.xml"`},
		{func(o *runner.Offer) { o.Outputs = []model.Output{{Name: "shadow", Path: "../../../../etc/passwd"}} }, model.Failed, "the declared output shadow cannot be kept"},
		{func(o *runner.Offer) { o.Source = garbage }, model.Errored, "its source cannot be unpacked"},
		{func(o *runner.Offer) { o.Inputs = []wire.Input{{Job: "a", Name: "b", Digest: absent}} }, model.Errored, "the output b of a cannot be fetched: FY-CAS-003"},
		{func(o *runner.Offer) {
			o.Source = w.keep(t, map[string]string{"x": ""})
			o.Inputs = []wire.Input{{Job: "a", Name: "b", Digest: w.keep(t, map[string]string{"x/y": ""})}}
		}, model.Errored, "x is a directory in one archive but not in another"},
		{func(o *runner.Offer) { // Each archive is only a few kB when compressed. Unpacked, either fits within the disk limit, but not both.
			o.Source = w.keep(t, map[string]string{"x": strings.Repeat("\x00", 40<<20)})
			o.Inputs = []wire.Input{{Job: "a", Name: "b", Digest: w.keep(t, map[string]string{"y": strings.Repeat("\x00", 40<<20)})}}
		}, model.Errored, "the output b of a cannot be unpacked: FY-TAR-006"},
	} {
		o := shell(fmt.Sprintf("l%d", i), "true")
		k.change(o)
		c.begin(o)
		done := c.ends()
		require.Equal(t, k.outcome, done.Outcome, done.Reason)
		require.Contains(t, done.Reason, k.reason)
		say(t, c.Link, runner.Message{Completed: &runner.Completed{Lease: o.Lease, Accepted: true}})
	}
}

// An attempt that cannot fetch its inputs reports that it is waiting, and continues when the store is back.
func TestAttemptWaitsForAnUnavailableStore(t *testing.T) {
	t.Parallel()
	w := newMemoryStore()
	c := carry(t, t.TempDir(), w, processes())
	waits := shell("l1", "cat file")
	waits.Source = w.keep(t, map[string]string{"file": "content\n"})
	w.setDown(true)
	c.begin(waits)
	hear(t, c.Link, func(m runner.Message) *wire.Progress {
		if m.Beat != nil {
			for i, p := range m.Beat.Leases {
				if strings.Contains(p.Note, "waiting for its source: FY-CAS-001") {
					return &m.Beat.Leases[i]
				}
			}
		}
		return nil
	})
	w.setDown(false)
	done := c.ends()
	require.Equal(t, model.Succeeded, done.Outcome, done.Reason)
	require.Equal(t, "content\n", string(done.Tail))
}

// The log arrives while the job runs, without gaps or duplicates, even if its streams break before or after an acknowledgement.
func TestLogIsStreamedWithoutLossOrDuplicates(t *testing.T) {
	t.Parallel()
	w := newMemoryStore()
	w.cutLogs = 4
	c := carry(t, t.TempDir(), w, processes())
	c.begin(shell("l1", `echo first; until [ -e go ]; do sleep 0.01; done; seq 200000; echo last`))
	require.Eventually(t, func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return string(w.logs["l1"]) == "first\n"
	}, soon, 5*time.Millisecond)
	require.NoError(t, os.WriteFile(filepath.Join(c.dir, "work", "l1", "job", "go"), nil, 0o600))
	done := c.ends()
	log := w.awaitFinalLog(t, "l1")
	require.EqualValues(t, len(log), done.LogBytes)
	var want strings.Builder
	want.WriteString("first\n")
	for i := range 200000 {
		fmt.Fprintf(&want, "%d\n", i+1)
	}
	require.True(t, want.String()+"last\n" == log, "the log differs")
	require.Zero(t, w.repeats)
	require.Zero(t, w.cutLogs)
	require.Eventually(t, func() bool {
		left, err := os.ReadDir(filepath.Join(c.dir, "logs"))
		return err == nil && len(left) == 0
	}, soon, 5*time.Millisecond, "the spool is gone")
}

// A timeout and a cancellation both kill a job that ignores SIGTERM.
func TestTimeoutAndCancellationKillAJob(t *testing.T) {
	t.Parallel()
	c := carry(t, t.TempDir(), newMemoryStore(), processes())
	const stubborn = `trap '' TERM; echo up; while :; do sleep 1; done`
	slow := shell("l1", stubborn)
	slow.Timeout = 300 * time.Millisecond
	c.begin(slow)
	done := c.ends()
	require.Equal(t, model.TimedOut, done.Outcome, done.Reason)
	say(t, c.Link, runner.Message{Completed: &runner.Completed{Lease: "l1", Accepted: true}})
	c.begin(shell("l2", stubborn))
	require.Eventually(t, func() bool {
		c.mu.Lock()
		defer c.mu.Unlock()
		return string(c.logs["l2"]) == "up\n"
	}, soon, 5*time.Millisecond)
	say(t, c.Link, runner.Message{Cancel: &wire.CancelOrder{Lease: "l2"}})
	for done.Lease != "l2" {
		done = c.ends()
	}
	require.Equal(t, model.Cancelled, done.Outcome, done.Reason)
}

// Excessive output is truncated at the limit, and does not fail the job.
func TestExcessiveOutputIsTruncated(t *testing.T) {
	t.Parallel()
	w := newMemoryStore()
	c := carry(t, t.TempDir(), w, processes())
	o := shell("l1", `head -c 50000000 /dev/zero | tr '\0' x; echo; echo the end`)
	o.LogLimit = 1 << 20
	c.begin(o)
	done := c.ends()
	require.Equal(t, model.Succeeded, done.Outcome)
	require.True(t, strings.HasSuffix(string(done.Tail), "x\nthe end\n"))
	log := w.awaitFinalLog(t, "l1")
	require.Equal(t, strings.Repeat("x", 1<<20)+"\n== the log ends here: it is limited to 1048576 bytes, the rest of the output was dropped\n", log)
}

func TestRestartedAgentShipsUnsentLogs(t *testing.T) {
	w, dir := newMemoryStore(), t.TempDir()
	w.setDown(true)
	c := carry(t, dir, w, processes())
	c.begin(shell("l1", "echo kept"))
	done := c.ends()
	require.EqualValues(t, 5, done.LogBytes)
	c.stop()
	require.Empty(t, w.logs)
	w.setDown(false)
	again := carry(t, dir, w, processes())
	require.Equal(t, "kept\n", w.awaitFinalLog(t, "l1"))
	require.EqualValues(t, 5, again.ends().LogBytes, "the completion was not acknowledged")
}

// A power loss can truncate the agent's on-disk copy of a finished job's log. The log must then contain a notice of the
// loss. This applies however much was already uploaded, and whether or not the daemon has accepted the job's result.
func TestTruncatedLogGetsANotice(t *testing.T) {
	sample.Long(t)
	const size, onDisk = 200, 4
	output := strings.Repeat("0", size)
	for name, tc := range map[string]struct{ stored, journalLimit int }{
		"nothing stored": {}, "less stored than on disk": {stored: 2}, "a little more stored": {stored: 20},
		"much more stored": {stored: 150}, "all stored": {stored: size}, "the journal was cut": {journalLimit: 1},
	} {
		t.Run(name, func(t *testing.T) {
			w, dir := newMemoryStore(), t.TempDir()
			w.setDown(true)
			c := carry(t, dir, w, processes(), func(c *runner.AgentConfig) { c.JournalLimit = tc.journalLimit })
			c.begin(shell("closed", "printf "+output))
			c.ends()
			say(t, c.Link, runner.Message{Completed: &runner.Completed{Lease: "closed", Accepted: true}})
			c.begin(shell("open", "printf "+output))
			for c.ends().Lease != "open" { // Skip any repetitions of the first lease's result.
			}
			c.begin(shell("released", "printf "+output+"; exec sleep 300"))
			require.Eventually(t, func() bool {
				info, err := os.Stat(filepath.Join(dir, "logs", "released.log"))
				return err == nil && info.Size() == size
			}, soon, time.Millisecond)
			c.stop()
			leases := []string{"open", "closed", "released"}
			for _, lease := range leases {
				require.NoError(t, os.Truncate(filepath.Join(dir, "logs", lease+".log"), onDisk))
				w.locked(func() { w.logs[lease] = []byte(output[:tc.stored]) })
			}
			carry(t, dir, w, processes()).stop() // This agent process cannot reach the store, so it leaves the log for the next process to upload.
			w.setDown(false)
			carry(t, dir, w, processes())
			want := output[:max(onDisk, tc.stored)]
			if len(want) < size {
				want += fmt.Sprintf("\n== output is missing here: the log had %d bytes, and the agent's disk has kept %d\n", size, onDisk)
			}
			for _, lease := range leases {
				require.Equal(t, want, w.awaitFinalLog(t, lease), lease)
			}
		})
	}
}

// A power loss has truncated the agent's local copy of a log. The agent can detect that only because
// the daemon has already stored more bytes than the copy contains.
func TestLogTruncatedByAPowerLossGetsANotice(t *testing.T) {
	t.Parallel()
	w, dir := newMemoryStore(), t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "logs"), 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "logs", "l1.log"), []byte("one\n"), 0o600))
	w.logs["l1"] = []byte("one\ntwo\n")
	carry(t, dir, w, processes())
	require.Equal(t, "one\ntwo\n\n== the log ends here: the agent's disk has kept only 4 bytes of it\n", w.awaitFinalLog(t, "l1"))
}
