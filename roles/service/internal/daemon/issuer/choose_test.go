// This file tests which certificate work a domain needs, and how long the issuer pauses after a failure.

package issuer

import (
	"errors"
	"reflect"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/internal/daemon/record"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestIssuerPicksTheNextActionForADomain(t *testing.T) {
	const directory = "https://authority.example/directory"
	past, future := time.Now().Add(-time.Hour), time.Now().Add(time.Hour)
	for name, c := range map[string]struct {
		change     func(*attempt)
		unanswered bool
		want       string // the name of the method that should run next; "" for none
	}{
		"a fresh certificate":          {change: func(*attempt) {}},
		"no certificate":               {change: func(a *attempt) { a.Certificate = nil }, want: "order"},
		"hosts do not answer yet":      {change: func(a *attempt) { a.Certificate = nil }, unanswered: true},
		"the renewal is due":           {change: func(a *attempt) { a.Issuance.RenewAt = past }, want: "order"},
		"a predecessor's order":        {change: func(a *attempt) { a.Issuance.Order = "https://authority.example/order/1" }, want: "order"},
		"another authority":            {change: func(a *attempt) { a.Issuance.IssuedBy = "https://old.example/directory" }, want: "order"},
		"a pause after a failure":      {change: func(a *attempt) { a.Certificate, a.Issuance.RetryAt, a.Issuance.Error = nil, future, "refused" }},
		"a pause after an issuance":    {change: func(a *attempt) { a.Issuance.RenewAt, a.Issuance.RetryAt = past, future }},
		"a lost key ends that pause":   {change: func(a *attempt) { a.Certificate, a.Issuance.RetryAt = nil, future }, want: "order"},
		"renewal information is due":   {change: func(a *attempt) { a.Issuance.AskAt = past }, want: "askForRenewal"},
		"a name below localhost":       {change: func(a *attempt) { a.Issuance.Directory = localDirectory }, want: "signLocally"},
		"no authority is configured":   {change: func(a *attempt) { a.Certificate, a.Issuance.Directory = nil, "" }},
		"a name with an own key":       {change: func(a *attempt) { a.Certificate, a.TLS = nil, model.TLSOwn }},
		"the database's clock decides": {change: func(a *attempt) { a.ahead = 2 * time.Hour }, want: "order"},
	} {
		t.Run(name, func(t *testing.T) {
			a := &attempt{Domain: record.Domain{
				TLS: model.TLSAuto, Thumbprint: "account", Certificate: &model.Certificate{},
				Issuance: record.Issuance{Directory: directory, IssuedBy: directory, RenewAt: future},
			}}
			c.change(a)
			work := a.choose(!c.unanswered)
			if c.want == "" {
				require.Nil(t, work)
				return
			}
			require.NotNil(t, work)
			require.Contains(t, runtime.FuncForPC(reflect.ValueOf(work).Pointer()).Name(), "(*attempt)."+c.want)
		})
	}
}

func TestFailedValidationsStayBelowTheACMERateLimit(t *testing.T) {
	var failures []time.Duration
	for at, n := time.Duration(0), 1; n <= 60; at, n = at+refusalPause(n), n+1 {
		failures = append(failures, at)
	}
	for i, at := range failures[4:] {
		require.GreaterOrEqual(t, at-failures[i], time.Hour, "five validations fail within an hour, from refusal %d on", i+1)
	}
}

func TestIssuerBacksOffAccordingToTheKindOfFailure(t *testing.T) {
	for name, c := range map[string]struct {
		err        error
		retryAfter time.Duration
		pause      time.Duration
		keepsOrder bool
		alarm      bool
	}{
		"a network error":     {errors.New("connection refused"), 0, time.Second, true, false},
		"a short Retry-After": {errors.New("busy"), 20 * time.Minute, 20 * time.Minute, true, false},
		"a long Retry-After":  {errors.New("rate limited"), 3 * time.Hour, 3 * time.Hour, true, true},
		"a refused order":     {refusal{errors.New("unauthorized")}, 0, 2 * time.Minute, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			before := time.Now()
			a := &attempt{notBefore: before.Add(c.retryAfter)}
			a.Issuance.Order = "https://authority.example/order/1"
			a.noteFailure(c.err)
			require.WithinRange(t, a.Issuance.RetryAt, before.Add(c.pause/2), time.Now().Add(2*c.pause))
			require.Equal(t, c.keepsOrder, a.Issuance.Order != "")
			require.Equal(t, c.alarm, a.Issuance.Alarm)
		})
	}
}
