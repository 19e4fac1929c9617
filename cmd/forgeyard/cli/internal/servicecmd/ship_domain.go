// This file checks the domains passed to `forgeyard ship --domain`. Their DNS records are checked when
// the command starts, and their certificates when it finishes.

package servicecmd

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// CertificatePatience is how long a command waits for a first certificate.
const CertificatePatience = 2 * time.Minute

// ErrUnreachable means that a name has no DNS record or no certificate, or that its site fails.
var ErrUnreachable = &access.Fault{Code: "FY-DOMAIN-003", Message: "visitors cannot reach the domain"}

// readDomains normalizes the values of --domain.
func readDomains(given []string) (names []string, err error) {
	for _, name := range given {
		name = strings.ToLower(strings.TrimSuffix(strings.TrimSpace(name), "."))
		if err := model.CheckDomain(name); err != nil {
			return nil, shell.Usagef("for example --domain shop.example.org", "--domain: %v", err)
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names, nil
}

// CheckRecords returns an error if a domain has no DNS record, because certificate authorities rate-limit failed
// validations. It ignores other lookup failures, since a CI job may have no name server.
func CheckRecords(ctx context.Context, names []string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	for _, name := range names {
		if model.IsLocal(name) || strings.HasPrefix(name, "*") {
			continue
		}
		_, err := net.DefaultResolver.LookupHost(ctx, name)
		if failure, ok := errors.AsType[*net.DNSError](err); ok && failure.IsNotFound {
			return ErrUnreachable.Because("no DNS record was found for %s; nothing was changed", name).
				Hinted("create an A record with the server's public address, and repeat the command once the name resolves; check with: getent hosts %s", name)
		}
	}
	return nil
}

// awaitDomains waits until each domain of --domain can be visited.
func (s *shipper) awaitDomains(ctx context.Context) error {
	deadline := time.Now().Add(CertificatePatience)
	var domains []model.Domain
	var inMaintenance bool
	err := s.poll(ctx, s.environment, func() (bool, string, error) {
		e, err := s.readEnvironment(ctx)
		if err != nil {
			return false, "", err
		}
		inMaintenance = e.Maintenance != nil
		domains = slices.DeleteFunc(e.Domains, func(d model.Domain) bool { return !slices.Contains(s.domains, d.Name) })
		return judgeDomains(domains, time.Now(), deadline)
	})
	if err != nil {
		return err
	}
	for _, d := range domains {
		if err := s.reportSite(ctx, s.environment, siteOf(d), inMaintenance); err != nil {
			return err
		}
	}
	return nil
}

func judgeDomains(domains []model.Domain, now, deadline time.Time) (done bool, status string, err error) {
	for _, d := range domains {
		switch {
		case d.Works():
		case d.HasFailedBy(deadline, now):
			return false, "", ErrUnreachable.Because("the version is live, but %s does not work yet: %s", d.Name, d.Detail).
				Hinted("point its A and AAAA records at the hosts, and open the TCP ports 80 and 443. The fleet keeps trying; see: forgeyard domain list")
		default:
			return false, d.Name + ": " + d.Detail, nil
		}
	}
	return true, "", nil
}
