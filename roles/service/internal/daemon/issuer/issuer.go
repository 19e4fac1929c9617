// Package issuer gets and renews the certificates of domains with `tls: auto`.
// It works only under the DeploymentCoordinator's fence, and stores its progress after each step, so that the next coordinator can resume.
//
// This file decides what work a domain name needs, and stores its progress.
package issuer

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/roles/events"
	"github.com/forgeyard/forgeyard/roles/internal/loop"
	"github.com/forgeyard/forgeyard/roles/internal/vault"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// Config configures an Issuer. Without an ACME Directory, the issuer signs only the subdomains of localhost.
type Config struct {
	Store     *store.Store
	Vault     *vault.Vault
	View      func() cluster.View
	Bus       *events.Bus
	Email     string
	Directory string
	Transport http.RoundTripper // the HTTP transport to the certificate authority
	Logger    *slog.Logger
}

// Issuer obtains and renews certificates. The workers of one loop may use it concurrently.
type Issuer struct {
	Config
	wake *loop.Wake

	keys slowLock // held while one of the issuer's own private keys is generated

	registering slowLock
	accounts    map[string]string // ACME account URLs, by the thumbprint of the account's key
}

// slowLock is a mutex that may be held during HTTP requests. It is implemented as a channel for the sake of tests: virtual
// time does not advance while a goroutine waits for a sync.Mutex, so the lock holder's request would never finish.
type slowLock chan struct{}

func (l slowLock) Lock()   { l <- struct{}{} }
func (l slowLock) Unlock() { <-l }

// New makes an issuer.
func New(cfg Config) *Issuer {
	i := &Issuer{Config: cfg, wake: loop.NewWake(), keys: make(slowLock, 1), registering: make(slowLock, 1), accounts: map[string]string{}}
	cfg.Bus.Subscribe(events.Rollouts, i.wake.Notify)
	return i
}

const (
	// atOnce is how many domain names the issuer works on concurrently.
	atOnce = 16
	// attemptLimit is the timeout of one attempt to get a certificate. The next attempt resumes the same ACME order.
	attemptLimit = 2 * time.Minute
	// localDirectory is used in place of an ACME directory URL when the fleet's own certificate authority signs the certificate.
	localDirectory = "localhost"
)

// attempt is one attempt to issue or renew the certificate of one domain name.
type attempt struct {
	*Issuer
	record.Domain
	guard     cluster.RoleGuard
	ahead     time.Duration // ahead is how far the database's clock is ahead of the local one. All stored times use the database's clock.
	work      loop.Work
	notBefore time.Time // the earliest time for the next request, from the certificate authority's Retry-After header
	absent    []string  // the disconnected hosts of the domain's environment
}

func (i *Issuer) attemptOn(g cluster.RoleGuard, d record.Domain, now time.Time) *attempt {
	a := &attempt{Issuer: i, Domain: d, guard: g, ahead: time.Until(now)}
	directory := i.Directory
	if model.IsLocal(d.Name) {
		directory = localDirectory
	}
	if a.Issuance.Directory != directory { // The stored ACME order and its failures do not apply to a different certificate authority.
		a.clear()
		a.Issuance.Directory = directory
	}
	return a
}

func (a *attempt) now() time.Time { return time.Now().Add(a.ahead) }

func (a *attempt) clear() {
	s := &a.Issuance
	s.Order, s.Refusals, s.Failures, s.RetryAt, s.Error, s.Alarm = "", 0, 0, time.Time{}, "", false
}

// choose returns the certificate work that is due, or nil. The parameter answered is true if the domain's hosts are ready to answer its ACME challenges.
func (a *attempt) choose(answered bool) loop.Work {
	s, now := a.Issuance, a.now()
	needed := a.Certificate == nil || s.IssuedBy != s.Directory || s.Order != "" || !now.Before(s.RenewAt)
	switch {
	case a.TLS != model.TLSAuto || s.Directory == "":
	case pausedUntil(s.RetryAt, now) && (s.Error != "" || a.Certificate != nil):
		// Wait for the retry time. The exception is a certificate whose key was lost, which is replaced at once.
	case needed && s.Directory == localDirectory:
		return a.signLocally
	case needed && a.Thumbprint == "":
		return func(ctx, _ context.Context) error { _, err := a.accountKey(ctx); return err }
	case needed && answered:
		return a.order
	case !needed && !s.AskAt.IsZero() && !pausedUntil(s.AskAt, now):
		return a.askForRenewal
	}
	return nil
}

// pausedUntil reports whether a pause with the given end time is still in effect. No pause lasts more
// than a week, so a later end time must come from a wrong clock and is ignored.
func pausedUntil(end, now time.Time) bool { return now.Before(end) && end.Sub(now) < 8*24*time.Hour }

// refusal is an error with which the certificate authority has rejected an ACME order permanently.
type refusal struct{ error }

func (r refusal) Unwrap() error { return r.error }

// refusalPause returns the delay before the next ACME order, given how many orders were refused. It limits a domain to four failed validations
// an hour; Let's Encrypt allows five. After a day the delay grows, because the certificate authority suspends accounts that keep failing.
func refusalPause(refusals int) time.Duration {
	switch {
	case refusals == 1:
		return 2 * time.Minute
	case refusals < 48:
		return min(time.Duration(refusals-1)*10*time.Minute, 30*time.Minute)
	}
	return 6 * time.Hour
}

// quietFailures is the number of failed attempts to get a certificate that cause no notification. They
// take about ten minutes. A refusal by the certificate authority is reported without this delay.
const quietFailures = 9

func (a *attempt) run(ctx, calls context.Context) error {
	defer a.Bus.Notify(events.Rollouts)
	calls, cancel := context.WithTimeout(calls, attemptLimit)
	defer cancel()
	err := a.work(ctx, calls)
	if err == nil || ctx.Err() != nil || a.guard.Check() != nil {
		return err
	}
	a.noteFailure(err)
	a.Logger.Warn("no certificate was issued", "domain", a.Name, "why", a.Issuance.Error, "next", a.Issuance.RetryAt)
	return a.save(ctx, a.Issuance, nil)
}

// noteFailure decides when to try again, and whether people are notified.
func (a *attempt) noteFailure(err error) {
	s, reason := &a.Issuance, reasonOf(err)
	pause := backoff.Delay(s.Failures, time.Second, 30*time.Minute)
	s.Failures++
	if errors.As(err, new(refusal)) {
		s.Order, s.Posted, s.Failures, s.Refusals = "", "", 0, s.Refusals+1
		pause = refusalPause(s.Refusals)
		if len(a.absent) > 0 {
			reason = fmt.Sprintf("%.700s; a validation fails if it reaches an absent host (%s), so bring that back or take it out of DNS",
				reason, record.Names(a.absent))
		}
	}
	pause = max(pause, time.Until(a.notBefore))
	s.Error, s.RetryAt = store.Text(reason, 1000), a.now().Add(pause)
	quietRefusals := 0
	if a.Certificate != nil && a.now().Before(a.Certificate.NotAfter) {
		// Send no notification the first time that the CA refuses a renewal. The current certificate is still
		// valid, and the renewal is retried in two minutes.
		quietRefusals = 1
	}
	s.Alarm = s.Alarm || s.Refusals > quietRefusals || s.Failures > quietFailures || pause > time.Hour
}

const saveSQL = `INSERT INTO forge.issuances VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET state = $2`

// save stores the next state together with the domain's secrets, in one fenced transaction.
func (a *attempt) save(ctx context.Context, next record.Issuance, secrets map[string]string) error {
	write := func(*pgx.Batch) {}
	if secrets != nil {
		w, err := a.Vault.Prepare(ctx, record.CertificateScope(a.Name), secrets, "issuer")
		if err != nil {
			return err
		}
		write = w.Queue
	}
	err := a.Store.Fenced(ctx, a.guard, func(b *pgx.Batch) {
		write(b)
		b.Queue(saveSQL, a.Name, next)
	})
	if err == nil {
		a.Issuance = next
	}
	return a.Vault.Explain(ctx, err)
}

// ownKey returns one of the issuer's keys in PEM, and generates the key if it does not exist.
func (a *attempt) ownKey(ctx context.Context, name string, create func() (private, public string, err error)) (string, error) {
	a.keys.Lock()
	defer a.keys.Unlock()
	stored, err := a.Vault.Newest(ctx, record.IssuerScope(), []string{name})
	if err != nil || stored[name] != "" {
		return stored[name], err
	}
	private, public, err := create()
	if err != nil {
		return "", err
	}
	w, err := a.Vault.Prepare(ctx, record.IssuerScope(), map[string]string{name: private}, "issuer")
	if err != nil {
		return "", err
	}
	return private, a.Store.Fenced(ctx, a.guard, func(b *pgx.Batch) {
		w.Queue(b)
		b.Queue(`INSERT INTO forge.issuer_keys VALUES ($1, $2) ON CONFLICT (name) DO UPDATE SET public = $2`, name, public)
	})
}
