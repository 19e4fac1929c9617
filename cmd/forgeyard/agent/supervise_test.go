// This file tests that an agent stops on a signal whatever context it was given.

package agent

import (
	"context"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestFirstSignalStartsShutdownAndSecondForcesIt(t *testing.T) {
	ctx, shutDown := context.WithTimeout(t.Context(), time.Minute)
	hurried, hurry := context.WithTimeout(t.Context(), time.Minute)
	defer onSignals(shutDown, hurry)()
	for _, next := range []context.Context{ctx, hurried} {
		require.NoError(t, next.Err())
		require.NoError(t, syscall.Kill(os.Getpid(), syscall.SIGTERM))
		<-next.Done()
		require.ErrorIs(t, next.Err(), context.Canceled)
	}
}
