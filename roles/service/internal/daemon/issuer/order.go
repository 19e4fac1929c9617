// This file advances an ACME order by one step. The step depends on the order's state at the
// certificate authority, so a new coordinator can continue where the previous one stopped.

package issuer

import (
	"context"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/mholt/acmez/v3/acme"

	"github.com/forgeyard/forgeyard/roles/internal/retryafter"
	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// orderKey names the stored secret that holds the private key of the ACME order in progress.
const orderKey = "order"

// RoundTrip sends a request to the certificate authority. It fails without sending if this daemon is
// no longer the coordinator, or if the authority's Retry-After time has not passed yet.
func (a *attempt) RoundTrip(req *http.Request) (*http.Response, error) {
	if err := a.guard.Check(); err != nil {
		return nil, err
	}
	if time.Now().Before(a.notBefore) {
		return nil, errors.New("the certificate authority is unavailable, and has asked for a delay before the next request")
	}
	res, err := a.Transport.RoundTrip(req)
	if err == nil && (res.StatusCode == http.StatusTooManyRequests || res.StatusCode == http.StatusServiceUnavailable) {
		a.notBefore = retryAfter(res)
	}
	return res, err
}

// retryAfter returns the time in the Retry-After header. It is at most a week away, which is the longest period of
// Let's Encrypt's limits.
func retryAfter(res *http.Response) time.Time {
	const week = 7 * 24 * time.Hour
	pause, found := retryafter.Pause(res.Header, time.Now())
	if !found && res.StatusCode == http.StatusTooManyRequests {
		pause = time.Hour
	}
	return time.Now().Add(min(pause, week))
}

func (a *attempt) client() *acme.Client {
	return &acme.Client{
		Directory: a.Directory, UserAgent: "forgeyard", PollInterval: 250 * time.Millisecond, PollTimeout: attemptLimit,
		HTTPClient: &http.Client{Transport: a, Timeout: 30 * time.Second},
	}
}

// reasonOf returns the text of an error, and prefers the certificate authority's own description.
func reasonOf(err error) string {
	if p := (acme.Problem{}); errors.As(err, &p) && p.Detail != "" {
		return strings.TrimPrefix(p.Type, acme.ProblemTypeNamespace) + ": " + p.Detail
	}
	return err.Error()
}

// isFinal reports whether an ACME error is permanent, so that the same request would be refused again.
func isFinal(err error) bool {
	var p acme.Problem
	return errors.As(err, &p) && p.Status/100 == 4 && p.Status != http.StatusTooManyRequests && p.Type != acme.ProblemTypeBadNonce
}

func (a *attempt) accountKey(ctx context.Context) (*ecdsa.PrivateKey, error) {
	text, err := a.ownKey(ctx, record.AccountKey, func() (private, public string, err error) {
		key, text := newKey()
		public, err = (&acme.Account{PrivateKey: key}).Thumbprint()
		return text, public, err
	})
	if err != nil {
		return nil, err
	}
	return parseKey(text)
}

// account returns the ACME account. The first call in each daemon process registers the account's key with
// the certificate authority. If that key is already registered, the authority returns the existing account.
func (a *attempt) account(ctx, calls context.Context, c *acme.Client) (acme.Account, error) {
	key, err := a.accountKey(ctx)
	if err != nil {
		return acme.Account{}, err
	}
	a.registering.Lock()
	defer a.registering.Unlock()
	account := acme.Account{PrivateKey: key, Location: a.accounts[a.Thumbprint], Contact: []string{"mailto:" + a.Email}, TermsOfServiceAgreed: true}
	if account.Location == "" {
		if account, err = c.NewAccount(calls, account); err == nil {
			a.accounts[a.Thumbprint] = account.Location
		}
	}
	return account, err
}

// session is an attempt to obtain a certificate, together with its ACME client and account.
type session struct {
	*attempt
	client  *acme.Client
	account acme.Account
}

func (a *attempt) order(ctx, calls context.Context) (err error) {
	s := session{attempt: a, client: a.client()}
	if s.account, err = a.account(ctx, calls, s.client); err == nil {
		err = s.complete(ctx, calls)
	}
	if isFinal(err) && !errors.As(err, new(refusal)) {
		a.registering.Lock()
		defer a.registering.Unlock()
		clear(a.accounts) // Clear the cached accounts, because the certificate authority may have lost this one.
		return refusal{err}
	}
	return err
}

func (s session) complete(ctx, calls context.Context) error {
	stored, err := s.Vault.Newest(ctx, record.CertificateScope(s.Name), []string{orderKey})
	if err != nil {
		return err
	}
	key := stored[orderKey]
	if s.Issuance.Order == "" || key == "" {
		if key, err = s.begin(ctx, calls); err != nil {
			return err
		}
	}
	for pause := (backoff.Pause{First: 50 * time.Millisecond, Limit: 3 * time.Second}); ; {
		o, err := s.client.GetOrder(calls, s.account, acme.Order{Location: s.Issuance.Order})
		if err != nil {
			return err
		}
		switch o.Status {
		case acme.StatusPending:
			next := s.Issuance
			if next.Posted, err = s.validate(calls, o); err == nil && next.Posted != s.Issuance.Posted {
				err = s.save(ctx, next, nil)
			}
		case acme.StatusReady:
			if o, err = s.finalize(calls, o, key); err == nil {
				return s.download(ctx, calls, o, key)
			}
		case acme.StatusValid:
			return s.download(ctx, calls, o, key)
		case acme.StatusInvalid:
			return refusal{s.whyInvalid(calls, o)}
		}
		if err != nil {
			return err
		}
		if err := pause.Sleep(calls); err != nil {
			return err
		}
	}
}

// begin creates an ACME order, and stores it together with the certificate's private key. A crash
// between the two steps is harmless, because no validation has been requested yet.
func (s session) begin(ctx, calls context.Context) (key string, err error) {
	wanted := acme.Order{Identifiers: []acme.Identifier{{Type: "dns", Value: s.Name}}}
	if s.Issuance.IssuedBy == s.Directory {
		wanted.Replaces = s.Issuance.Replaces
	}
	o, err := s.client.NewOrder(calls, s.account, wanted)
	// Retry without naming the certificate to be replaced. The CA may have refused because an earlier ACME
	// order, which was never saved in the database, has already replaced it.
	if wanted.Replaces != "" && err != nil && calls.Err() == nil && s.notBefore.IsZero() {
		wanted.Replaces = ""
		o, err = s.client.NewOrder(calls, s.account, wanted)
	}
	if err != nil {
		return "", err
	}
	next := s.Issuance
	next.Order, next.Posted = o.Location, ""
	_, key = newKey()
	return key, s.save(ctx, next, map[string]string{orderKey: key})
}

// validate asks the ACME server to validate the challenge, unless that has already been requested. It returns the challenge's
// URL. The challenge's status does not reveal an earlier request, because Let's Encrypt leaves it pending during validation.
func (s session) validate(ctx context.Context, o acme.Order) (posted string, err error) {
	posted = s.Issuance.Posted
	for _, url := range o.Authorizations { // Each ACME order here is for a single domain name.
		z, err := s.client.GetAuthorization(ctx, s.account, url)
		if err != nil {
			return posted, err
		}
		i := slices.IndexFunc(z.Challenges, func(c acme.Challenge) bool { return c.Type == acme.ChallengeTypeHTTP01 })
		switch {
		case z.Status != acme.StatusPending:
		case i < 0:
			return posted, refusal{errors.New("the ACME authority does not offer to validate this domain over HTTP; use tls: own")}
		case z.Challenges[i].Status == acme.StatusPending && z.Challenges[i].URL != posted:
			// Ignore a refusal by the CA, which means that the previous coordinator has already started this
			// challenge. The ACME order's state will show the result.
			if _, err := s.client.InitiateChallenge(ctx, s.account, z.Challenges[i]); err != nil && !isFinal(err) {
				return posted, err
			}
			posted = z.Challenges[i].URL
		}
	}
	return posted, nil
}

func (s session) whyInvalid(ctx context.Context, o acme.Order) error {
	for _, url := range o.Authorizations {
		z, _ := s.client.GetAuthorization(ctx, s.account, url) // The error is ignored, because the ACME order is invalid either way.
		for _, c := range z.Challenges {
			if c.Error != nil {
				return *c.Error
			}
		}
	}
	if o.Error != nil {
		return *o.Error
	}
	return errors.New("the ACME authority has rejected the certificate order without giving a reason")
}

func (s session) finalize(ctx context.Context, o acme.Order, text string) (acme.Order, error) {
	key, err := parseKey(text)
	if err != nil {
		return o, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{DNSNames: []string{s.Name}}, key)
	if err != nil {
		return o, err
	}
	o, err = s.client.FinalizeOrder(ctx, s.account, o, request)
	// The ACME server may have refused only because the previous coordinator already finalized the order. In that case the order must be kept.
	if isFinal(err) {
		if now, unread := s.client.GetOrder(ctx, s.account, acme.Order{Location: s.Issuance.Order}); unread != nil || now.Status != acme.StatusReady {
			return o, fmt.Errorf("the ACME order was not finalized: %s", reasonOf(err))
		}
	}
	return o, err
}

func (s session) download(ctx, calls context.Context, o acme.Order, key string) error {
	chains, err := s.client.GetCertificateChain(calls, s.account, o.Certificate)
	if err != nil {
		return err
	}
	return s.keep(ctx, string(chains[0].ChainPEM), key, chains[0].RenewalInfo)
}

// askEvery is how often the certificate authority is asked when to renew a certificate, unless the authority specifies another interval.
const askEvery = 6 * time.Hour

// applyRenewalInfo applies the authority's renewal information, which may be empty.
func (a *attempt) applyRenewalInfo(s *record.Issuance, info acme.RenewalInfo) {
	pause := askEvery
	if info.RetryAfter != nil {
		pause = min(max(time.Until(*info.RetryAfter), time.Minute), 24*time.Hour)
	}
	s.AskAt = a.now().Add(max(pause, time.Until(a.notBefore)))
	// Pick a random renewal time only when the CA suggests a new renewal window. Picking again at every
	// poll would bias the renewal towards the start of the window.
	if start := info.SuggestedWindow.Start; info.HasWindow() && !start.Equal(s.Window) {
		s.Window, s.Replaces, s.RenewAt = start, info.UniqueIdentifier, info.SelectedTime
		c := s.Certificate
		if latest := c.NotAfter.Add(-c.NotAfter.Sub(c.NotBefore) / 6); s.RenewAt.After(latest) {
			s.RenewAt = latest
		}
	}
}

// askForRenewal asks the ACME server when to renew the certificate. A server that is about to revoke a certificate returns an earlier time.
func (a *attempt) askForRenewal(ctx, calls context.Context) error {
	stored, err := a.Vault.Newest(ctx, record.CertificateScope(a.Name), []string{string(model.TLSAuto)})
	var pair tls.Certificate
	if err == nil {
		text := []byte(stored[string(model.TLSAuto)])
		pair, err = tls.X509KeyPair(text, text)
	}
	var info acme.RenewalInfo
	if err == nil {
		info, err = a.client().GetRenewalInfo(calls, pair.Leaf)
	}
	if err != nil { // If the request fails, the stored renewal time stays valid.
		a.Logger.Warn("cannot get a certificate's renewal time from the ACME authority", "domain", a.Name, "err", err)
	}
	next := a.Issuance
	a.applyRenewalInfo(&next, info)
	return a.save(ctx, next, nil)
}
