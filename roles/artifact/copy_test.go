// This file tests moving a directory's blobs into a bucket.

package artifact

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInterruptedStoreCopyFinishesWhenItIsRepeated(t *testing.T) {
	from, to := newFileRig(t), newS3Rig(t)
	keptFrom, err := keptArea(from.Store)
	require.NoError(t, err)
	release, log, trashed := content(1, 2*spoolAbove), content(2, 100), content(3, 100)
	put(t, keptFrom, release)
	put(t, from, log)
	directory, d := from.Store.(*fileStore), put(t, from, trashed)
	require.NoError(t, os.Rename(directory.path(d), filepath.Join(directory.trash(), d.Hex()+".x")))
	from.rot(put(t, from, content(4, 100)))
	refuseUploads := func(area string) {
		to.intercept(func(w http.ResponseWriter, r *http.Request) bool {
			return r.Method == http.MethodPut && strings.Contains(r.URL.Path, area) && answer(w, http.StatusForbidden, "AccessDenied")
		})
	}

	refuseUploads("/blobs/")
	_, err = Copy(t.Context(), to.Store, from.Store)
	require.ErrorIs(t, err, ErrRefused)

	// The first attempt has already copied the release blobs, which are under /kept/. Make the server
	// refuse them, to prove that they are not uploaded again.
	refuseUploads("/kept/")
	damaged, err := Copy(t.Context(), to.Store, from.Store)
	require.NoError(t, err)
	require.Equal(t, 1, damaged)
	keptTo, err := keptArea(to.Store)
	require.NoError(t, err)
	holds(t, keptTo, release)
	holds(t, to, log)
	holds(t, to, trashed)
	require.Len(t, all(t, to), 2)
}
