// This file tests the progress of an upload in the log of a CI job.

package releasefiles

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func TestLongUploadLogsItsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		m := Meter{Out: OutputOf(&shell.App{IO: shell.IO{Err: &log}})}
		for _, expected := range []int64{0, 70} {
			m.expect(expected)
			for range 7 {
				<-time.After(time.Second)
				m.add(10)
			}
		}
		require.Equal(t, "uploading: 50 B\nuploading: 120 B of 140 B (85%)\n", log.String())
	})
}
