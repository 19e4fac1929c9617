// This file tests when a restore asks the server that it replaces.

package restore

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestServerIsAskedAgainAfterALongReplay(t *testing.T) {
	for replay, want := range map[time.Duration]string{time.Second: "before", time.Minute: "changed meanwhile"} {
		synctest.Test(t, func(t *testing.T) {
			answers := make(chan string, 2)
			answers <- "before"
			answers <- "changed meanwhile"
			read, stop := readEarly(t.Context(), func(context.Context) (serverState, error) {
				return serverState{settings: []byte(<-answers)}, nil
			})
			defer stop()
			<-time.After(replay)
			state, err := read(t.Context())
			require.NoError(t, err)
			require.Equal(t, want, string(state.settings))
		})
	}
}
