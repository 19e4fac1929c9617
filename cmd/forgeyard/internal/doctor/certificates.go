// This file implements the check of certificates: those of the daemons, their APIs, the connected agents and hosts, and both authorities.

package doctor

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/transport/pki"
)

// apiSubject is the prefix of the subject "api/NODE" in findings about an API certificate.
const apiSubject = "api"

const (
	renewAdvice  = "renew it, without a restart: forgeyard fleet renew, or forgeyard pki renew --help"
	extendAdvice = "forgeyard pki extend --dir fleet/pki, then forgeyard fleet renew; see: forgeyard explain " + codeCertExpiry
)

func certificates(in Input) (found []health.Finding) {
	expiry := func(subject, what string, at time.Time, warn time.Duration, fix string) {
		left := at.Sub(in.Now)
		if at.IsZero() || left > warn {
			return
		}
		f := health.Finding{
			Code: codeCertExpiry, Severity: warning, Subject: subject, Summary: fmt.Sprintf("%s expires in %.1f days", what, left.Hours()/24),
			Evidence: "not valid after " + at.UTC().Format(time.RFC3339), Fix: fix, Expires: at.UTC(),
		}
		if left <= 0 {
			f.Severity, f.Summary = failure, what+" has expired"
		}
		found = append(found, f)
	}
	var authority, apiAuthority time.Time
	for _, n := range in.Nodes {
		authority, apiAuthority = earlier(authority, n.Machine.AuthorityExpires), earlier(apiAuthority, n.Machine.APIAuthorityExpires)
	}
	expiry("authority", "the authority of the cluster's certificates", authority, authorityWarning, extendAdvice)
	expiry("api-authority", "the authority of the API's certificates", apiAuthority, authorityWarning, extendAdvice)
	issued := func(subject, what string, at, issuerExpires time.Time) {
		// Skip a certificate that expires together with its CA. Renewing it would not help, and the CA's expiry is reported separately.
		if !at.Equal(issuerExpires) {
			expiry(subject, what, at, certWarning, renewAdvice)
		}
	}
	for _, n := range in.Nodes {
		if n.Machine.CertError != "" {
			found = append(found, health.Finding{
				Code: codeCertUnusable, Severity: failure, Subject: n.Name, Summary: n.Name + ": the certificate files cannot be used",
				Evidence: n.Machine.CertError, Fix: "put back a matching certificate, key and authority before the daemon restarts",
			})
		}
		issued(n.Name, n.Name+": the certificate", n.Machine.CertExpires, authority)
		issued(apiSubject+"/"+n.Name, n.Name+": the API's certificate", n.Machine.APICertExpires, apiAuthority)
	}
	connected := in.connected()
	for _, holder := range slices.Sorted(maps.Keys(connected)) {
		issued(holder, "the certificate of the "+strings.Replace(holder, "/", " ", 1), connected[holder], authority)
	}
	health.SortFindings(found)
	return found
}

// earlier returns the earlier of two times. A zero time is unknown.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}

// connected merges the nodes' lists of connected agents and hosts.
func (in Input) connected() map[string]time.Time {
	all := map[string]time.Time{}
	for _, n := range in.Nodes {
		for holder, at := range n.Connected {
			all[holder] = earlier(all[holder], at)
		}
	}
	return all
}

// connected returns the certificate expiry of each agent and host that is connected to this node, keyed by KIND/ID.
func (e *Examiner) connected() map[string]time.Time {
	agents := e.agents.Load()
	if agents == nil {
		return nil
	}
	all := map[string]time.Time{}
	for _, c := range agents.PeerCertificates() {
		subject, _ := pki.SubjectOf(c) // The error is ignored, because the certificate was verified during the handshake.
		holder := string(subject.Kind) + "/" + subject.ID
		all[holder] = earlier(all[holder], c.NotAfter)
	}
	return all
}
