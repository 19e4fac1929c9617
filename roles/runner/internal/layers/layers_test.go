// This test checks which built images an agent keeps.

package layers

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOldImagesAreEvictedToFitTheSpace(t *testing.T) {
	sizes := map[string]int64{"main-1": 10, "topic-2": 10, "main-3": 10, "huge-4": 100}
	for space, want := range map[int64][]string{
		200: {"main-1"},
		20:  {"huge-4", "main-1"},
		10:  {"huge-4", "topic-2", "main-1"},
		-1:  {"huge-4", "main-3", "topic-2", "main-1"},
	} {
		require.Equal(t, want, oldImages(sizes, space), "in %d bytes", space)
	}
}
