// Package ship takes one version of an application from this machine to an environment, and proves that it works.
// It is what `forgeyard ship` does; the command's flags, questions and output are in package servicecmd.
//
// It saves no progress. Each step first reads the fleet's state, so repeating an interrupted command resumes its work.
//
// This file lists the steps.
package ship

import (
	"context"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/operation"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// steps returns the steps that a plan needs, in order. They fill in the result as they run.
func steps(f fleet, user User, p plan, result *Result) []operation.Step {
	var list operation.Steps
	deploys := !p.NoDeploy
	settings := p.settings // the settings with which the version is deployed
	var rollout model.Rollout

	// The release comes first, so that a wrong image or an overtaken pipeline leaves the environment as it is.
	list.Add("create-release", p.Environment, func(ctx context.Context) (err error) {
		result.Release, err = createRelease(ctx, f, p)
		f.Out.Names.Remember(result.Release.Release)
		return err
	})
	list.AddIf(deploys && p.existing != nil, "confirm-loss", p.Environment, func(ctx context.Context) error {
		return confirmLoss(ctx, user, p, result.Release.Version)
	})
	list.AddIf(p.changesSettings(), "apply-settings", p.Environment, func(ctx context.Context) (err error) {
		settings, err = applySettings(ctx, f, p)
		return err
	})
	list.AddIf(p.setsAccessRule(), "await-access-rule", p.Environment, func(ctx context.Context) error {
		return awaitAccessRule(ctx, f, p.Absent, "nothing was deployed. The access rule")
	})
	list.AddIf(deploys, "roll-out", p.Environment, func(ctx context.Context) (err error) {
		if channel := followedChannel(settings); channel != "" {
			rollout, err = promote(ctx, f, user, p.Request, result.Release, channel)
		} else {
			rollout, err = deploy(ctx, f, user, p.Request, result.Release)
		}
		return err
	})
	list.AddIf(deploys, "watch", p.Environment, func(ctx context.Context) (err error) {
		result.Verdict, err = watch(ctx, f, user, rollout, result.Release.Version)
		return err
	})
	// A protection is removed only now, because the old version may have depended on it.
	list.AddIf(p.removesProtections(), "remove-protections", p.Environment, func(ctx context.Context) error {
		return removeProtections(ctx, f, p.Request, settings, result.Release.Version)
	})
	list.AddIf(p.statesRoutes(), "await-routes", p.Environment, func(ctx context.Context) error {
		return awaitRoutes(ctx, f, p)
	})
	list.AddIf(deploys, "note-caveats", p.Environment, func(ctx context.Context) error {
		noteCaveats(ctx, f, p, followedChannel(settings))
		return nil
	})
	list.AddIf(len(p.Domains) > 0, "check-domains", p.Environment, func(ctx context.Context) error {
		return checkDomains(ctx, f, p.Domains)
	})
	return list
}

// Run ships a version. It returns nil only if the version went live and passed its watch, or if the request asks for
// the release alone. The result says how far it got, even after an error.
func (s Shipper) Run(ctx context.Context, request Request) (Result, error) {
	f := fleet{Shipper: s, environment: request.Environment}
	var result Result
	err := operation.Operation[facts, plan]{
		Observe: func(ctx context.Context) (facts, error) { return observe(ctx, f, request) },
		Plan:    func(found facts) (plan, error) { return decide(request, found) },
		Steps:   func(p plan) []operation.Step { return steps(f, s.User, p, &result) },
	}.Run(ctx)
	if result.Verdict == nil {
		err = explainDenial(err, request.Environment)
	}
	return result, err
}

// Shipper connects the steps to a fleet and to the user.
type Shipper struct {
	API  shell.Caller
	User User
	// Out receives the steps' messages, and Uploads the progress of the release's files.
	Out     envops.Output
	Uploads releasefiles.Output
	// SkipSites leaves out the final request to each domain, for a program that has no real network.
	SkipSites bool
}

// User is the person or the CI job that ships.
type User interface {
	envops.LossConfirmer
	// ShowMigration shows the new output of a rollout's migration.
	ShowMigration(ctx context.Context, r model.Rollout)
	// Watch follows a rollout to the end of its watch period, as `env deploy --wait-for-watch` does. It returns an
	// error if the rollout could not be followed until it had ended.
	Watch(ctx context.Context, r model.Rollout) (envops.Verdict, error)
}

// Request says what to ship, and where.
type Request struct {
	Environment string
	Sources     releasefiles.Sources
	KeepImage   bool            // KeepImage reuses the image of the live release.
	Version     string          // Version is derived from the release's content if it is empty.
	Commit      *release.Commit // Commit is nil if it is not known.

	// Domains creates the environment on all hosts unless it exists. Settings creates or changes it.
	// At most one of them is set, and neither is if NoDeploy is.
	Domains  []string
	Settings *servicefile.EnvironmentFile

	NoDeploy    bool      // NoDeploy stops after the release has been created.
	Absent      *int      // Absent overrides how many absent hosts may be left out.
	DropVolumes *[]string // DropVolumes names the volumes that the version may lack.
}

// Result is what Run has achieved.
type Result struct {
	Release Release
	// Verdict is nil unless a rollout was followed until it had ended.
	Verdict *envops.Verdict
}

// FailedImageHealthcheck reports whether the rollout was reverted because of a check that came from the image.
func (r Result) FailedImageHealthcheck() bool {
	if r.Verdict == nil || !r.Release.usesHealthcheck {
		return false
	}
	return slices.ContainsFunc(r.Verdict.Rollout.Hosts, func(h model.HostStatus) bool { return h.HealthCommandFailed })
}
