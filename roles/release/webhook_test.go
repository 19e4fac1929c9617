// This file tests webhooks against Standard Webhooks: which deliveries are retried and when, and how a receiver stops them.

package release_test

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/testkit/sample"
)

// notification waits until a promotion's only publication satisfies the given condition.
func (s *standalone) notification(p model.Promotion, wanted func(model.Publication) bool) (x model.Publication) {
	s.t.Helper()
	s.eventually(func() bool {
		x = s.promotion("show " + p.ID).Publications[0]
		return wanted(x)
	})
	return x
}

func closed(x model.Publication) bool { return !x.Open }

func TestFailedWebhookIsRetriedUntilItSucceedsOrIsGivenUp(t *testing.T) {
	sample.Long(t)
	s := newStandalone(t, "")
	s.create("1", "2", "3", "4", "5")
	s.ok("channel set app/stable --publish notify")

	s.hookStatus.Store(http.StatusNotFound) // Respond with 404, as a reverse proxy does while the receiver is being redeployed.
	p := s.promotion("promote app 1 --to stable --wait")
	s.notification(p, func(x model.Publication) bool { return x.Attempts > 1 })
	s.hookStatus.Store(http.StatusOK)
	s.awaitHooks("1")
	s.mu.Lock()
	require.Len(t, s.bodies, 1, "every attempt has the same body")
	s.mu.Unlock()

	s.hookStatus.Store(http.StatusTooManyRequests)
	p = s.promotion("promote app 2 --to stable --wait")
	x := s.notification(p, func(x model.Publication) bool { return x.RetryAt != nil })
	require.WithinDuration(t, time.Now().Add(time.Hour), *x.RetryAt, 5*time.Minute, "Retry-After")
	s.ok("cancel --force " + p.ID)
	require.Equal(t, 1, s.notification(p, closed).Attempts)

	s.hookStatus.Store(http.StatusInternalServerError)
	p = s.promotion("promote app 3 --to stable --wait")
	s.column(`UPDATE forge.promotions SET finished_at = finished_at - interval '4 days' RETURNING id`)
	require.Contains(t, s.notification(p, closed).Detail, "given up after 75 hours: the receiver answered 500")

	s.hookStatus.Store(http.StatusGone)
	s.notification(s.promotion("promote app 4 --to stable --wait"), closed)
	s.hookStatus.Store(http.StatusOK)
	p = s.promotion("promote app 5 --to stable --wait")
	require.Contains(t, s.notification(p, closed).Detail, "disabled because its receiver answered 410 Gone")
	s.ok("retry " + p.ID + " --wait")
	s.ok("promote app 2 --to stable --wait")
	s.awaitHooks("1 5 2")
}

func TestWebhookSecretWithoutTheStandardPrefixWorksWithAWarning(t *testing.T) {
	s := newStandalone(t, "")
	check := func() outcome { return runCLI(t.Context(), s.endpoint, "config check "+s.path("forgeyard.ron")) }
	require.Contains(t, strings.Join(strings.Fields(check().out), " "), "webhook notify: the secret lacks the prefix whsec_")
	s.eventually(func() bool {
		return strings.Contains(runCLI(t.Context(), s.socket, "cluster doctor -o json").out, "lacks the prefix whsec_")
	})
	s.write("secret", "whsec_"+strings.Repeat("a", 32)+"\n")
	good := check()
	require.Zero(t, good.code, good.err)
	require.NotContains(t, good.out, "webhook")
	s.write("secret", "whsec_*")
	require.Contains(t, check().err, "base64")
}
