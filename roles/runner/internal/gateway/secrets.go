// This file sends a job's stored secrets to its agent.

package gateway

import (
	"context"
	"maps"
	"slices"

	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// LeaseSecrets returns the stored secrets of an agent's lease. A permanent failure is an *access.Fault.
type LeaseSecrets = func(ctx context.Context, agent, lease string) (map[string]string, error)

func (t *Transfers) secrets(ctx context.Context, agent string, asked wire.Secrets, s wire.TransferStream) error {
	if t.cfg.Secrets == nil || !validLease(asked.Lease) {
		return ErrTransferDenied.Because("no such lease")
	}
	reading, done := context.WithTimeout(ctx, transferDBTimeout)
	defer done()
	values, err := t.cfg.Secrets(reading, agent, asked.Lease)
	if err != nil {
		return err
	}
	frames := []wire.Frame{{Ready: &wire.Ready{}}}
	for _, name := range slices.Sorted(maps.Keys(values)) {
		frames = append(frames, wire.Frame{Secret: &wire.Secret{Name: name, Value: []byte(values[name])}})
	}
	for _, f := range append(frames, wire.Frame{End: &wire.End{}}) {
		if err := sendWithTimeout(ctx, s, f); err != nil {
			return err
		}
	}
	return nil
}
