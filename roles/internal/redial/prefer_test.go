// This file tests, in virtual time, which daemon an agent or a host chooses to connect to.

package redial

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/transport"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

func TestConnectionMovesOnlyToAHealthierDaemonThatAnswers(t *testing.T) {
	fitness := map[string]transport.Fitness{"sick": transport.Sick, "unready": transport.Unready, "unready2": transport.Unready}
	for daemons, want := range map[string]string{
		"fit sick":          "fit",
		"sick dead fit":     "sick fit",
		"sick dead unready": "sick",
		"unready sick":      "unready sick",
		"unready sick fit":  "unready fit",
		"unready unready2":  "unready",
		"sick refusing":     "sick refusing refusing sick",
	} {
		t.Run(daemons, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), moveRest)
				defer cancel()
				cfg := Config{Endpoints: strings.Fields(daemons), Logger: slog.New(slog.DiscardHandler)}
				cfg.Ask = func(_ context.Context, address string) (transport.Condition, error) {
					if address == "dead" {
						return transport.Condition{}, errors.New("no answer")
					}
					return transport.Condition{Fitness: fitness[address]}, nil
				}
				var dialled []string
				Keep(ctx, cfg, func(ctx context.Context, address string) (bool, error) {
					dialled = append(dialled, address)
					if address == "refusing" {
						return false, errors.New("refused")
					}
					<-ctx.Done()
					return true, ctx.Err()
				})
				require.Equal(t, want, strings.Join(dialled, " "))
			})
		})
	}
}

func TestSlowFailedDialsAreRetriedWithoutExtraBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 20*backoffMax-time.Millisecond)
		defer cancel()
		tries := 0
		Keep(ctx, Config{Endpoints: []string{"hanging"}, Logger: slog.New(slog.DiscardHandler)}, func(ctx context.Context, _ string) (bool, error) {
			tries++
			return false, backoff.Sleep(ctx, backoffMax)
		})
		require.Equal(t, 20, tries)
	})
}
