// This file runs Pebble, an ACME test server, as the certificate authority of a fleet in virtual time.

package application

import (
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/letsencrypt/pebble/v2/ca"
	"github.com/letsencrypt/pebble/v2/db"
	"github.com/letsencrypt/pebble/v2/va"
	"github.com/letsencrypt/pebble/v2/wfe"

	"github.com/forgeyard/forgeyard/transport/backoff"
)

// callTime is the simulated latency of the certificate authority and the notification receiver. It
// leaves time for a fault between a call's effect and its response.
const callTime = 100 * time.Millisecond

var quiet = log.New(io.Discard, "", 0)

// validator returns the ACME challenge validator of Pebble, the test CA. It is shared by all test fleets, because its goroutine never exits and
// so must be started outside any synctest bubble. It accepts every challenge without checking, because it cannot connect to simulated hosts.
var validator = sync.OnceValues(func() (*va.VAImpl, *db.MemoryStore) {
	for name, value := range map[string]string{"PEBBLE_VA_ALWAYS_VALID": "1", "PEBBLE_VA_NOSLEEP": "1", "PEBBLE_WFE_NONCEREJECT": "0"} {
		if err := os.Setenv(name, value); err != nil {
			panic(err) // This cannot happen, because the names are valid.
		}
	}
	store := db.NewMemoryStore()
	return va.New(quiet, 0, 0, false, "", store), store
})

// authority passes requests in-process to Pebble, the test ACME server.
type authority struct {
	pebble func() http.Handler // pebble returns the test ACME server. It is created on first use, so that its root certificate is valid in virtual time.
	issued atomic.Int64
}

func newAuthority() *authority {
	validator, store := validator()
	return &authority{pebble: sync.OnceValue(func() http.Handler {
		signer := ca.New(quiet, store, "", "ecdsa", 0, 1, map[string]ca.Profile{"default": {ValidityPeriod: 90 * 24 * 60 * 60}})
		front := wfe.New(quiet, store, validator, signer, []string{"authority.test"}, false, false, 0, 0)
		return front.Handler()
	})}
}

// RoundTrip implements http.RoundTripper.
func (a *authority) RoundTrip(req *http.Request) (*http.Response, error) {
	served, answer := httptest.NewRequest(req.Method, req.URL.String(), req.Body), httptest.NewRecorder()
	served.Header, served.RequestURI = req.Header.Clone(), req.URL.RequestURI()
	served.Header.Set("Content-Length", strconv.FormatInt(req.ContentLength, 10))
	a.pebble().ServeHTTP(answer, served)
	if strings.HasPrefix(req.URL.Path, "/finalize-order/") && answer.Code == http.StatusOK {
		a.issued.Add(1)
	}
	if err := backoff.Sleep(req.Context(), callTime); err != nil {
		return nil, err
	}
	return answer.Result(), nil
}
