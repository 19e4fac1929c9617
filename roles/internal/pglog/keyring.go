// This file keeps the credentials of a store in memory, so that a stream can reconnect while no daemon answers.

package pglog

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/minio/minio-go/v7"
)

// refetchLimit is how long a stream waits for new credentials before it tries the refused ones again.
const refetchLimit = 5 * time.Second

// keyring holds the opened store of one repository. It is safe for concurrent use.
type keyring struct {
	fetch func(context.Context) (Store, error)
	known atomic.Pointer[Store]
}

// keyring returns that of the present store. The caller holds the mutex.
func (s *Shipper) keyring() *keyring {
	if s.keys == nil {
		s.keys = &keyring{fetch: s.Open}
	}
	return s.keys
}

func (k *keyring) keep(store Store) { k.known.Store(&store) }

// open implements Receiver.Open. Credentials that work are not exchanged for newer ones, which may be mistyped.
func (k *keyring) open(ctx context.Context, failure error) (Store, error) {
	known := k.known.Load()
	if known != nil && !isRefusal(failure) {
		return *known, nil
	}
	if known != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, refetchLimit)
		defer cancel()
	}
	store, err := k.fetch(ctx)
	switch {
	case err == nil:
		k.keep(store)
	case known != nil: // The refusal may pass.
		return *known, nil
	}
	return store, err
}

// isRefusal reports whether a bucket has rejected a request, which other keys or another region may change.
func isRefusal(err error) bool {
	answer, _ := errors.AsType[minio.ErrorResponse](err)
	return answer.StatusCode >= http.StatusMultipleChoices && answer.StatusCode < http.StatusInternalServerError
}
