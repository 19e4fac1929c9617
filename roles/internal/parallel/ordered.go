// This file prefetches items concurrently, and delivers them to the reader in order.

package parallel

import (
	"context"
	"errors"

	"github.com/forgeyard/forgeyard/transport/tasks"
)

var errPanicked = errors.New("the call has panicked")

// InOrder calls the fetch callback concurrently for every index below n. It passes the results to the deliver callback
// in order, as soon as they are ready, and stops if that fails. It fetches ahead only while mayStart allows it.
func InOrder[T any](
	ctx context.Context, n int, mayStart func(awaited, i int) bool, fetch func(context.Context, int) (T, error), deliver func(int, T, error) error,
) error {
	type result struct {
		done  chan struct{}
		value T
		err   error
	}
	var calls tasks.Children
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var window []*result // window[0] holds the result for the next index to deliver.
	for awaited := range n {
		for i := awaited + len(window); i < n && (i == awaited || mayStart(awaited, i)); i++ {
			r := &result{done: make(chan struct{}), err: errPanicked}
			window = append(window, r)
			calls.Go(func() {
				defer close(r.done)
				r.value, r.err = fetch(ctx, i)
			})
		}
		<-window[0].done
		if err := deliver(awaited, window[0].value, window[0].err); err != nil {
			return err
		}
		window[0], window = nil, window[1:]
	}
	return nil
}
