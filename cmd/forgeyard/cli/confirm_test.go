// This file tests that a blocked read returns when the command's context is canceled.

package cli

import (
	"context"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
)

func TestBlockingCallReturnsOnInterrupt(t *testing.T) {
	failed := errors.New("failed")
	got, err := shell.UntilInterrupted(t.Context(), func() (int, error) { return 3, failed })
	require.Equal(t, 3, got)
	require.ErrorIs(t, err, failed)

	ctx, cancel := context.WithCancel(t.Context())
	hangs := make(chan struct{})
	defer close(hangs)
	_, err = shell.UntilInterrupted(ctx, func() (int, error) {
		cancel()
		<-hangs
		return 3, nil
	})
	require.ErrorIs(t, err, context.Canceled)
}
