// This file tests how restic's output is turned into an explanation of its failure.

package restic

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTimeoutBlamesTheRepositoryOnlyIfItWasNeverOpened(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errors.New("timed out"))
	var client Client
	client.Address = "s3:bucket"
	for fatal, want := range map[string]string{
		"unable to open config file: context canceled": "timed out; the repository s3:bucket cannot be reached: Stat: connection refused",
		"unable to save snapshot: context canceled":    "timed out; restic said: unable to save snapshot: context canceled",
	} {
		var said messages
		said.add("Stat(<config/>) returned error, retrying after 1.25s: Stat: connection refused")
		said.add("Fatal: " + fatal)
		require.EqualError(t, client.explain(ctx, said, errors.New("exit status 1")), want)
	}
}
