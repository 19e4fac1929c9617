// This file tests when a failure to get a certificate causes a notification, and how often the validation of an ACME challenge is requested.

package issuer

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"github.com/mholt/acmez/v3/acme"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestFirstRefusedRenewalCausesNoNotification(t *testing.T) {
	refused := refusal{errors.New("connection: timeout")}
	for name, c := range map[string]struct {
		certificate *model.Certificate
		alarms      []bool
	}{
		"a first certificate": {nil, []bool{true, true}},
		"a renewal":           {&model.Certificate{NotAfter: time.Now().Add(time.Hour)}, []bool{false, true}},
		"an expired one":      {&model.Certificate{NotAfter: time.Now().Add(-time.Hour)}, []bool{true, true}},
	} {
		a := &attempt{absent: []string{"web3"}}
		a.Certificate, a.Issuance.Posted = c.certificate, "a challenge"
		for _, alarm := range c.alarms {
			a.noteFailure(refused)
			require.Equal(t, alarm, a.Issuance.Alarm, name)
		}
		require.Regexp(t, `^connection: timeout; .*absent host \(web3\)`, a.Issuance.Error)
		require.Empty(t, a.Issuance.Posted)
	}
}

// The authority behaves as Let's Encrypt does: a challenge stays pending, and a second request for it gets 409.
func TestACMEChallengeIsPostedOnce(t *testing.T) {
	var posts, nonces atomic.Int32
	authority := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Replay-Nonce", fmt.Sprint("nonce", nonces.Add(1)))
		w.Header().Set("Content-Type", "application/json")
		challenge := fmt.Sprintf(`{"type": "http-01", "status": "pending", "token": "token", "url": "https://%s/challenge"}`, r.Host)
		switch r.URL.Path {
		case "/directory":
			fmt.Fprintf(w, `{"newNonce": "https://%s/nonce", "newOrder": "https://%[1]s/order"}`, r.Host)
		case "/authorization":
			fmt.Fprintf(w, `{"status": "pending", "identifier": {"type": "dns", "value": "shop.test"}, "challenges": [%s]}`, challenge)
		case "/challenge":
			if posts.Add(1) == 1 {
				fmt.Fprint(w, challenge)
				return
			}
			w.Header().Set("Content-Type", "application/problem+json")
			w.WriteHeader(http.StatusConflict)
			fmt.Fprint(w, `{"type": "urn:ietf:params:acme:error:conflict", "detail": "the authorization is being validated", "status": 409}`)
		}
	}))
	defer authority.Close()
	key, _ := newKey()
	pollThrice := func() {
		s := session{
			attempt: &attempt{}, client: &acme.Client{Directory: authority.URL + "/directory", HTTPClient: authority.Client()},
			account: acme.Account{PrivateKey: key, Location: authority.URL + "/account"},
		}
		for range 3 {
			posted, err := s.validate(t.Context(), acme.Order{Authorizations: []string{authority.URL + "/authorization"}})
			require.NoError(t, err)
			s.Issuance.Posted = posted
		}
	}
	pollThrice()
	require.EqualValues(t, 1, posts.Load())
	pollThrice() // Simulate a new coordinator after a crash. The old coordinator had posted the challenge, but had not recorded that.
	require.EqualValues(t, 2, posts.Load())
}
