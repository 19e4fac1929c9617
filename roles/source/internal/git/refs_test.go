// This file tests parsing the list of refs that a Git server sends.

package git

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/source/model"
	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func advertised() string {
	packet := func(text string) string { return fmt.Sprintf("%04x%s\n", len(text)+5, text) }
	a, b := strings.Repeat("a", 40), strings.Repeat("b", 40)
	return packet("# service=git-upload-pack") + "0000" + packet(a+" HEAD\x00ofs-delta symref=HEAD:refs/heads/trunk") + packet(a+" refs/heads/trunk") +
		packet(a+" refs/heads/\xff") + packet(b+" refs/pull/1/head") + packet(b+" refs/tags/v1") + packet(a+" refs/tags/v1^{}") + "0000"
}

func TestTruncatedRefListIsAnError(t *testing.T) {
	whole := advertised()
	listing, err := readAdvertisement(strings.NewReader(whole))
	require.NoError(t, err)
	var refs Refs
	require.NoError(t, refs.parse(string(listing)))
	a := strings.Repeat("a", 40)
	require.Equal(t, Refs{DefaultBranch: "trunk", Commits: map[model.Ref]string{"refs/heads/trunk": a, "refs/tags/v1": a}}, refs)
	for n := range len(whole) {
		_, err := readAdvertisement(strings.NewReader(whole[:n]))
		require.Error(t, err, "after %d bytes", n)
	}
}

func FuzzAdvertisement(f *testing.F) {
	for name, text := range map[string]string{
		"whole": advertised(), "cut": advertised()[:100], "no refs": "001e# service=git-upload-pack\n00000000", "a web page": "<html>", "short packet": "0003", "empty": "",
	} {
		corpus.Add(f, name, text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var refs Refs
		if listing, err := readAdvertisement(strings.NewReader(text)); err == nil && refs.parse(string(listing)) == nil {
			for _, id := range refs.Commits {
				require.True(t, IsCommitID(id))
			}
		}
	})
}
