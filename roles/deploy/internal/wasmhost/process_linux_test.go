// These tests cover the priority and replacement of worker processes, and the isolation of a faulty module.

package wasmhost_test

import (
	"context"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/deploy/deploytest"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// These are indexes of fields in /proc/PID/stat, counted from the field after the process's name.
const (
	statState  = 0
	statParent = 1
	statNice   = 16
)

func stat(path string) []string {
	text, _ := os.ReadFile(path) // The error is ignored, because the process may have exited.
	return strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
}

// workers returns the children of this process.
func workers() (pids []int) {
	paths, _ := filepath.Glob("/proc/[0-9]*/stat")
	for _, path := range paths {
		if fields := stat(path); len(fields) > statParent && fields[statParent] == strconv.Itoa(os.Getpid()) {
			pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(path)))
			pids = append(pids, pid)
		}
	}
	return pids
}

func TestWorkerProcessHasLowPriorityAndIsReplacedAfterItDies(t *testing.T) {
	host := wasmhost.New(wasmhost.Config{})
	empty, err := host.Load(t.Context(), nil)
	require.NoError(t, err)
	defer empty.Close()
	require.Empty(t, workers(), "the empty set needs no process")

	g, err := host.Load(t.Context(), one(deploytest.Answering(`{"a":1}`), time.Second))
	require.NoError(t, err)
	first := workers()
	require.Len(t, first, 1)
	own, _ := strconv.Atoi(stat("/proc/self/stat")[statNice])
	require.Equal(t, strconv.Itoa(min(own+5, 19)), stat("/proc/" + strconv.Itoa(first[0]) + "/stat")[statNice])

	require.NoError(t, syscall.Kill(first[0], syscall.SIGKILL))
	requireAnswer(t, g, `{"a":1}`)
	require.Len(t, workers(), 1)
	require.NotEqual(t, first, workers())
	g.Close()
	require.Empty(t, workers())
}

func TestDeadlineCountsOnlyCPUTime(t *testing.T) {
	g, err := wasmhost.New(wasmhost.Config{}).Load(t.Context(), one(deploytest.Answering(`{}`), 50*time.Millisecond))
	require.NoError(t, err)
	defer g.Close()
	pid := workers()[0]
	require.NoError(t, syscall.Kill(pid, syscall.SIGSTOP))
	require.Eventually(t, func() bool { return stat("/proc/" + strconv.Itoa(pid) + "/stat")[statState] == "T" }, time.Minute, time.Millisecond)
	defer time.AfterFunc(250*time.Millisecond, func() { assert.NoError(t, syscall.Kill(pid, syscall.SIGCONT)) }).Stop()
	requireAnswer(t, g, `{}`)
	require.Equal(t, []int{pid}, workers())
}

func TestRunawayModuleIsIsolated(t *testing.T) {
	g, err := wasmhost.New(wasmhost.Config{}).Load(t.Context(), append(one(deploytest.Answering(`{}`), time.Second),
		loader.Module{Name: "hook.runaway", Code: deploytest.Recursing(), Memory: 1 << 20, Deadline: time.Hour}))
	require.NoError(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	var calls sync.WaitGroup
	for range 32 { // Make more calls than there are workers.
		calls.Go(func() {
			_, err := g.Call(ctx, "hook.runaway", []byte("{}"))
			assert.ErrorIs(t, err, context.Canceled)
		})
	}
	require.Eventually(t, func() bool { return len(workers()) >= 2 }, time.Minute, time.Millisecond)
	runtime.GC() // The garbage collector would block forever if the looping module ran in this process.
	requireAnswer(t, g, `{}`)
	cancel()
	calls.Wait()
	g.Close()
	require.Empty(t, workers())
}
