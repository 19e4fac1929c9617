// This file tests uploads to a daemon that accepts few concurrent uploads, or that is waiting for its artifact store. The tests run in virtual time.

package releasefiles

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

// slowDaemon is a fake daemon that takes a fixed time to store each file. It refuses uploads beyond its concurrency limit.
type slowDaemon struct {
	slots           chan struct{}
	takes           time.Duration
	stored, refused atomic.Int32
}

func (d *slowDaemon) RoundTrip(r *http.Request) (*http.Response, error) {
	defer r.Body.Close()
	w := httptest.NewRecorder()
	select {
	case d.slots <- struct{}{}:
		_, _ = io.Copy(io.Discard, r.Body)
		<-time.After(d.takes)
		<-d.slots
		d.stored.Add(1)
		fmt.Fprint(w, "{}")
	default:
		d.refused.Add(1)
		w.WriteHeader(http.StatusServiceUnavailable)
		fmt.Fprintf(w, `{"error": {"code": %q}}`, codeBusy)
	}
	return w.Result(), nil
}

// upload uploads count small files. It returns the elapsed time and the progress messages that were printed.
func (d *slowDaemon) upload(t *testing.T, count int) (time.Duration, string) {
	c, err := client.NewWithTransport([]string{"http://daemon"}, d)
	require.NoError(t, err)
	var files []File
	for i := range count {
		files = append(files, inMemory(fmt.Sprint(i), fmt.Append(nil, i)))
	}
	var said bytes.Buffer
	out := OutputOf(&shell.App{IO: shell.IO{Err: &said}})
	u, began := Uploader{Client: c, Meter: &Meter{Out: out}}, time.Now()
	require.NoError(t, u.Upload(t.Context(), files))
	require.EqualValues(t, count, d.stored.Load())
	return time.Since(began), said.String()
}

func TestSmallFilesAreUploadedConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took, said := (&slowDaemon{slots: make(chan struct{}, 128), takes: time.Second}).upload(t, 10*smallAtOnce)
		require.Equal(t, 10*time.Second, took)
		require.NotContains(t, said, "waiting")
	})
}

func TestUploadsWaitWhileTheDaemonHasNoFreeUploadSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowDaemon{slots: make(chan struct{}, 16), takes: time.Second}
		d.upload(t, 1000)
		require.Positive(t, d.refused.Load())
	})
}

func TestUploadReportsWhatItIsWaitingFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, said := (&slowDaemon{slots: make(chan struct{}, 1), takes: 20 * time.Second}).upload(t, 1)
		require.Equal(t, "waiting for "+awaitedUpload+"\n", said)
	})
}
