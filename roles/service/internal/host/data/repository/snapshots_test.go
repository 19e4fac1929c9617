// This file tests which image has written a base backup.

package repository

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestBaseIsOfAnImageOnlyIfThatIsKnown(t *testing.T) {
	pulled := model.Revision{Version: "1", Pull: true, ImageDigest: "sha256:a"}
	shipped := model.Revision{Version: "1", Files: []model.File{{Name: "image/index.json", Digest: "sha256:b"}}}
	shipped.Service.Image = "image"
	require.True(t, BaseFacts{Digest: "sha256:a"}.IsOfImage(pulled, "0"))
	require.True(t, BaseFacts{Digest: "sha256:b"}.IsOfImage(shipped, "0"))
	require.False(t, BaseFacts{Digest: "sha256:b"}.IsOfImage(pulled, "1"))
	require.False(t, BaseFacts{Digest: "sha256:a"}.IsOfImage(shipped, "1"))
	require.False(t, BaseFacts{Digest: "sha256:a"}.IsOfImage(model.Revision{Version: "1", Pull: true}, "1"))

	withoutDigest := BaseFacts{}
	require.True(t, withoutDigest.IsOfImage(shipped, "1"))
	require.False(t, withoutDigest.IsOfImage(shipped, "0"))
	require.False(t, withoutDigest.IsOfImage(pulled, "1"))
}
