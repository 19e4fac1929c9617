// This file logs warnings about certificates that expire soon or files that cannot be loaded.

package pki

import (
	"context"
	"log/slog"
	"time"
)

const (
	day         = 24 * time.Hour
	expiryCheck = 10 * time.Second
)

// WarnOfExpiry logs until ctx ends: a daily warning from 30 days before a
// certificate expires, and an hourly error during its last day. It also logs
// when replaced files cannot be loaded, and when a new certificate is in use.
func (i *Identity) WarnOfExpiry(ctx context.Context, log *slog.Logger, now func() time.Time) {
	warned := map[Expiry]time.Time{}
	serial, problem := SerialOf(i.Leaf()), ""
	tick := time.NewTicker(expiryCheck)
	defer tick.Stop()
	for {
		for _, e := range i.Expiries() {
			left, level, repeat := e.At.Sub(now()), slog.LevelWarn, day
			if left < day {
				level, repeat = slog.LevelError, time.Hour
			}
			if left < 30*day && now().Sub(warned[e]) >= repeat {
				warned[e] = now()
				log.Log(ctx, level, "the "+e.What+" expires soon", "code", ExpiryCode, "expires", e.At.UTC().Format(time.RFC3339),
					"days_left", int(left/day), "hint", "run forgeyard fleet renew or forgeyard pki renew; for an authority, forgeyard pki extend first")
			}
		}
		if current := SerialOf(i.Leaf()); current != serial {
			serial = current
			log.Info("a new certificate is in use", "serial", serial, "expires", i.Leaf().NotAfter.UTC().Format(time.RFC3339))
		}
		switch err := i.loadError(); {
		case err == nil:
			problem = ""
		case err.Error() != problem:
			problem = err.Error()
			log.Warn("the certificate files cannot be loaded; the previous ones stay in use", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
	}
}

func (i *Identity) loadError() error {
	if api := i.api.Load(); api != nil && i.LastError() == nil {
		return api.reload()
	}
	return i.LastError()
}
