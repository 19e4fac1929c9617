// This file makes the reads of a restore outlast a bucket that is busy or briefly away.

package pglog

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"iter"
	"net/http"
	"sync"
	"time"

	"github.com/minio/minio-go/v7"
	"golang.org/x/time/rate"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// patience is how long one read is repeated.
	patience = 5 * time.Minute
	// After its first refusal, a bucket gets firstRate requests a second. Each further one halves that, down to
	// leastRate, and each answer adds rateStep.
	firstRate, leastRate, rateStep = 200, 8, 0.25
)

// patientStore repeats the reads of a store that fail for a passing reason, and slows down when it is asked to.
type patientStore struct {
	Store
	limiter *rate.Limiter

	mu     sync.Mutex
	slowed time.Time // when the rate was last lowered
}

func withPatience(s Store) Store {
	return &patientStore{Store: s, limiter: rate.NewLimiter(rate.Inf, 1)}
}

func (s *patientStore) Get(ctx context.Context, name string) (content []byte, err error) {
	err = s.repeat(ctx, func() (bool, error) {
		content, err = s.Store.Get(ctx, name)
		return false, err
	})
	return content, err
}

func (s *patientStore) List(ctx context.Context, folder, after string) iter.Seq2[string, error] {
	return func(yield func(string, error) bool) {
		last := after
		err := s.repeat(ctx, func() (hasAdvanced bool, _ error) {
			for name, err := range s.Store.List(ctx, folder, last) {
				if err != nil {
					return hasAdvanced, err
				}
				if name == last { // The objects in a folder sort after its name.
					continue
				}
				if last, hasAdvanced = name, true; !yield(name, nil) {
					break
				}
			}
			return hasAdvanced, nil
		})
		if err != nil {
			yield("", err)
		}
	}
}

// repeat calls read until it succeeds, fails for good, or has not advanced for too long.
func (s *patientStore) repeat(ctx context.Context, read func() (hasAdvanced bool, err error)) error {
	pause, since := backoff.Pause{First: 50 * time.Millisecond, Limit: 2 * time.Second}, time.Now()
	for {
		began := time.Now()
		if backoff.Sleep(ctx, s.limiter.Reserve().Delay()) != nil {
			return context.Cause(ctx)
		}
		hasAdvanced, err := read()
		s.adjust(began, err)
		if hasAdvanced {
			since = time.Now()
			pause.Reset()
		}
		if err == nil || !mayPass(err) || ctx.Err() != nil {
			return err
		}
		if time.Since(since) > patience {
			return fmt.Errorf("the bucket has failed for %s: %w", patience, err)
		}
		if pause.Sleep(ctx) != nil {
			return err
		}
	}
}

// adjust sets the rate after a request. The requests that were queued or under way at a refusal count as one.
func (s *patientStore) adjust(began time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	status, limit := statusOf(err), s.limiter.Limit()
	isRefused := status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests
	switch {
	case isRefused && !began.Before(s.slowed):
		s.slowed = time.Now()
		s.limiter.SetLimit(max(leastRate, min(firstRate, limit/2)))
	case err == nil && limit != rate.Inf:
		s.limiter.SetLimit(limit + rateStep)
	}
}

// statusOf returns the HTTP status with which a bucket has refused a request, or 0.
func statusOf(err error) int {
	refusal, _ := errors.AsType[minio.ErrorResponse](err)
	return refusal.StatusCode
}

// mayPass reports whether a read that has failed may succeed later.
func mayPass(err error) bool {
	if errors.Is(err, ErrDamaged) || errors.As(err, new(*tls.CertificateVerificationError)) {
		return false
	}
	status := statusOf(err)
	return status < http.StatusBadRequest || status == http.StatusRequestTimeout ||
		status == http.StatusTooManyRequests || status >= http.StatusInternalServerError
}
