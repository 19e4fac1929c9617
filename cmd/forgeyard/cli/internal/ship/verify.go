// This file has the steps that prove that a version works: its watch, and a request to each of its domains.

package ship

import (
	"context"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// watch fails unless a rollout goes live, and its version stays healthy through the watch period.
// The verdict is nil if the rollout could not be followed until it had ended.
func watch(ctx context.Context, f fleet, user User, r model.Rollout, version string) (*envops.Verdict, error) {
	verdict, err := user.Watch(ctx, r)
	if err != nil {
		return nil, err
	}
	if verdict.Failure != nil {
		return &verdict, verdict.Failure
	}
	// This is the check of a promotion's gate. If the hosts were rolled back to this version, a failure after its
	// earlier rollout counts too.
	outcome, err := retrying(ctx, f, func(ctx context.Context) (model.Outcome, error) {
		return f.readOutcome(ctx, version)
	})
	if err != nil {
		return &verdict, err
	}
	if outcome.Fate == model.FateFailed {
		return &verdict, envops.ErrWatch.
			Because("%s has failed its watch period after the rollout: %s", f.name(version), outcome.Reason).
			Hinted("see: forgeyard env logs %s", f.environment)
	}
	f.Out.NotePassed(verdict.Rollout)
	return &verdict, nil
}

// noteCaveats says what the user should know although the version has passed its watch.
func noteCaveats(ctx context.Context, f fleet, p plan, channel string) {
	// An error is ignored, because the version is live, and env status has the same facts.
	if e, err := f.readEnvironment(ctx); err == nil {
		// A channel deploys only new versions, so it does not apply changed settings to the live one.
		if p.Settings != nil && channel != "" && e.Changed {
			f.Out.Note("warning: the version was already live, so the new settings do not apply until you run: "+
				"forgeyard env deploy %s", e.Name)
		}
		noteRisks(f.Out, e)
	}
	if p.Sources.Generate {
		f.Out.Progress("to write the service.yaml of this version: forgeyard env service %s --write", f.environment)
	}
}

func noteRisks(out envops.Output, e model.Environment) {
	out.WarnOfMismatch(e)
	out.WarnOfWrongBackup(e)
	if e.Maintenance != nil {
		out.Progress("note: the site is in maintenance, so the watch has proved nothing about visitors; "+
			"to open and check it: forgeyard env maintenance off %s", e.Name)
	}
}

// checkDomains waits until each of the named domains has its certificate, and then asks it for its front page.
func checkDomains(ctx context.Context, f fleet, names []string) error {
	deadline := time.Now().Add(envops.CertificatePatience)
	visit := envops.Visit{Environment: f.environment, Skip: f.SkipSites}
	var domains []model.Domain
	err := f.poll(ctx, func() (bool, string, error) {
		e, err := f.readEnvironment(ctx)
		if err != nil {
			return false, "", err
		}
		visit.InMaintenance = e.Maintenance != nil
		domains = slices.DeleteFunc(e.Domains, func(d model.Domain) bool { return !slices.Contains(names, d.Name) })
		return judgeDomains(domains, time.Now(), deadline)
	})
	if err != nil {
		return err
	}
	for _, d := range domains {
		if err := visit.Report(ctx, envops.SiteOf(d), f.Out); err != nil {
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
			return false, "", envops.ErrUnreachable.
				Because("the version is live, but %s does not work yet: %s", d.Name, d.Detail).
				Hinted("point its A and AAAA records at the hosts, and open the TCP ports 80 and 443. " +
					"The fleet keeps trying; see: forgeyard domain list")
		default:
			return false, d.Name + ": " + d.Detail, nil
		}
	}
	return true, "", nil
}
