// This file tests that the GitLab CI job gets a valid stage, whatever the repository's existing pipeline is.

package recipe

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func FuzzStage(f *testing.F) {
	for name, seed := range map[string]string{
		"empty": "", "empty document": "---\n", "comment": "# a comment", "list": "- a", "deploy first": "stages: [deploy, test]",
		"inputs": "spec: {}\n---\nstages: [test, deploy]", "recursive alias": "stages: &a [*a]",
	} {
		corpus.Add(f, name, []byte(seed))
	}
	f.Fuzz(func(t *testing.T, pipeline []byte) {
		require.Contains(t, []string{"deploy", ".post"}, CI{Pipeline: pipeline}.Stage())
	})
}
