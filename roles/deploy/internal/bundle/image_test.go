// This file tests reading the tar file that holds a daemon binary and its manifest.

package bundle

import (
	"bytes"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func FuzzReadImageFile(f *testing.F) {
	const binary = "a daemon"
	artifact, err := ForImage(DigestOf([]byte(binary)), "example.com/forgeyard", strings.Repeat("a", 40), "prebuilt")
	require.NoError(f, err)
	parsed, err := Read(artifact)
	require.NoError(f, err)
	var file bytes.Buffer
	require.NoError(f, WriteImageFile(&file, parsed.Manifest, strings.NewReader(binary), int64(len(binary))))
	again, _, err := ReadImageFile(bytes.NewReader(file.Bytes()))
	require.NoError(f, err)
	require.Equal(f, artifact, again)

	corpus.Add(f, "whole", file.Bytes())
	corpus.Add(f, "a damaged image", bytes.Replace(file.Bytes(), []byte(binary), []byte("a damage"), 1))
	corpus.Add(f, "no image", artifact)
	corpus.Add(f, "cut in the image", file.Bytes()[:bytes.Index(file.Bytes(), []byte(binary))+2])
	corpus.Add(f, "cut in the manifest", file.Bytes()[:600])
	f.Fuzz(func(t *testing.T, data []byte) {
		artifact, image, err := ReadImageFile(bytes.NewReader(data))
		if err != nil || image == nil {
			return
		}
		digest, _, err := Hash(image)
		require.NoError(t, err)
		require.Contains(t, string(artifact), string(digest))
	})
}
