// This file implements forgeyard ship: the command, and the request for its rollout.

package servicecmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/roles/client"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// shipper deploys one version to one environment. It saves no progress. Instead, each step first reads
// the fleet's state, so rerunning an interrupted command resumes its work.
type shipper struct {
	*app
	environment      string
	project, channel string // The channel that the environment follows has no project prefix, and is "" if there is none.
	givenVersion     string // the value of --version
	version          string
	commit           *release.Commit // nil if it is not known
	keptVersion      string          // the version whose image --keep-image takes
	daemonChecks     bool            // whether the fleet accepts a model.Shipment
	noDeploy         bool
	usesHealthcheck  bool // whether the release's health.command comes from the image
	keepImage, yes   bool
	absent           *int
	dropVolumes      *[]string
	domains          []string                     // the values of --domain
	fromFile         *servicefile.EnvironmentFile // nil without --settings
	applied          model.Settings               // the settings that result from applying the settings file to an existing environment
	flags            *pflag.FlagSet               // the command's flags, for hints that suggest a corrected command
}

func (a *app) shipCommand() *cobra.Command {
	s := shipper{app: a}
	var sources releasefiles.Sources
	var absent int
	var commit, settingsFile string
	origins := []string{string(releasefiles.Podman), string(releasefiles.Docker), string(releasefiles.Registry)}
	c := &cobra.Command{
		Use: "ship ENV", Short: "Deploy an image or files, and check that they stay healthy", Args: shell.Args(1, -1, "ENV"),
		Long: "Create a release of service.yaml and an image or files, and deploy it. " +
			"If the environment follows a channel, promote the release to that channel. " +
			"The exit code is 0 only if this version went live and passed its watch. --timeout limits the whole command.\n\n" +
			"With --domain, an environment that does not exist is created on all hosts, and an image needs no service.yaml: " +
			"its own command runs, and gets requests on the live or the exposed port. Only --settings changes an existing environment. " +
			"It keeps each protection (" + fieldsOf(servicefile.Protections()) + ") that the file does not set to none.\n\n" +
			"Repeating the command with the same content makes no second release, and joins the rollout that exists. " +
			"A commit that was rolled back is refused, and so is a pipeline that a newer one has overtaken, " +
			"and an outdated image that comes from service.yaml instead of --image. " +
			"For a CI system, create a token with: forgeyard token create NAME --ship ENV",
		Example: "  forgeyard ship shop/production --image shop:latest    # of Podman or Docker\n" +
			"  forgeyard ship shop/production --image shop.tar --domain shop.example.org\n" +
			"  forgeyard ship shop/production --image shop.tar --settings production.yaml\n" +
			"  forgeyard ship shop/production --image REGISTRY/shop:1.4\n" +
			"  forgeyard ship shop/production --keep-image           # a new service.yaml\n" +
			"  forgeyard ship shop/production --file dist --version 1.4.0",
		RunE: withEnv(func(c *cobra.Command, name string, rest []string) (err error) {
			switch {
			case len(rest) > 0 && len(sources.Files) == 0:
				return shell.Usagef("name an image with --image, files with --file, and a version with --version",
					"%s takes ENV, %d given", c.CommandPath(), len(rest)+1)
			case sources.From != "" && !slices.Contains(origins, string(sources.From)):
				return shell.Usagef("choose one of "+strings.Join(origins, ", "), "--from: unknown origin %q", sources.From)
			// Refuse an empty --image instead of using the default. It probably comes from an unset shell variable
			// in a CI job, and the wrong image would be shipped.
			case c.Flags().Changed("image") && sources.Image == "":
				return shell.Usagef("name the image, or leave the flag out", "--image is empty")
			case c.Flags().Changed("commit") && commit == "":
				return shell.Usagef("name the commit, or write --commit "+noCommit, "--commit is empty")
			case c.Flags().Changed("port") && (sources.Port < 1 || sources.Port > 65535):
				return shell.Usagef("for example --port 3000", "--port must be from 1 to 65535")
			case c.Flags().Changed("domain") && len(s.domains) == 0:
				return shell.Usagef("name the domain, or leave the flag out", "--domain is empty")
			case len(s.domains) > 0 && c.Flags().Changed("settings"):
				return shell.Usagef("list the domains in the file", "--domain cannot be combined with --settings")
			case s.noDeploy && (len(s.domains) > 0 || c.Flags().Changed("settings")):
				return shell.Usagef("store the settings with forgeyard env set", "--no-deploy changes no environment, so it takes no --domain or --settings")
			case s.keepImage && (sources.Image != "" || sources.From != "" || sources.Pull):
				return shell.Usagef("leave one of them out", "--keep-image ships the live image, so it takes no --image, --from or --pull")
			case sources.Pull && sources.From == releasefiles.Registry:
				return shell.Usagef("leave one of them out", "--pull, which uploads the image, cannot be combined with --from registry")
			case absent < 0:
				return shell.Usagef("for example --absent 1", "--absent must not be negative")
			case c.Flags().Changed("version"):
				if err := release.CheckVersion(s.givenVersion); err != nil {
					return err
				}
			}
			if c.Flags().Changed("absent") {
				s.absent = &absent
			}
			if s.commit, err = commitOf(commit, a.IO.Getenv, func() string { return checkedOut(c.Context(), a.IO.Getenv) }); err != nil {
				return err
			}
			// Treat the remaining arguments as files too, because a shell expands --file dist/* into several arguments.
			s.environment, sources.Files = name, append(sources.Files, rest...)
			if s.domains, err = readDomains(s.domains); err != nil {
				return err
			}
			if c.Flags().Changed("settings") {
				if err := s.readSettingsFile(settingsFile); err != nil {
					return err
				}
			}
			return a.withinTimeout(c, name, func() error { return s.ship(c, sources) })
		}),
	}
	f := c.Flags()
	s.flags = f
	f.StringVar(&sources.Image, "image", "", "an archive, an OCI layout, an image of Podman or Docker, or a name that begins with its registry")
	f.StringVar((*string)(&sources.From), "from", "", "where to find the image, if its name is ambiguous: "+strings.Join(origins, "|"))
	f.BoolVar(&sources.Pull, "pull", false, "fetch a registry's image with this machine's Docker or Podman and its login, and upload it")
	f.BoolVar(&s.keepImage, "keep-image", false, "release a changed service.yaml with the image that is live")
	f.BoolVar(&sources.NoHealthcheck, noHealthcheckFlag, false, "ignore the image's HEALTHCHECK; with a domain, the front page is checked instead")
	f.StringArrayVar(&sources.Files, "file", nil, "add a file or a directory's contents: PATH[=NAME]; repeat it for more")
	f.StringVar(&sources.Service, "service", "", "the service's `file` (default: service.yaml, or what the environment names)")
	f.StringSliceVar(&s.domains, "domain", nil, "create the environment with this `name` unless it exists, and wait for HTTPS; repeat it for more")
	f.IntVar(&sources.Port, "port", 0, "without a service.yaml: the `port` on which the image listens (default: the live port, or else the exposed one)")
	f.StringVar(&settingsFile, "settings", "", "apply the environment's `file` before the deployment; a change needs the permission env.manage")
	f.StringVar(&s.givenVersion, "version", "", "the release's version (default: derived from its content)")
	f.StringVar(&commit, "commit", "", "the full `hash` of the commit that was built, or "+noCommit+" (default $CI_COMMIT_SHA or $GITHUB_SHA)")
	f.BoolVar(&s.noDeploy, "no-deploy", false, "only create the release, for example before env restore")
	f.IntVar(&absent, "absent", 0, absentUsage)
	f.BoolVarP(&s.yes, "yes", "y", false, discardUsage)
	dropVolumeFlag(c, &s.dropVolumes)
	shell.CompleteFlag(c, "from", origins)
	return c
}

func (s *shipper) ship(c *cobra.Command, sources releasefiles.Sources) error {
	ctx := c.Context()
	existing, err := s.findEnvironment(ctx)
	if err != nil {
		return s.explainDenial(err)
	}
	wanted, err := s.wantedSettings(ctx, existing)
	if err != nil {
		return s.explainDenial(err)
	}
	s.project, s.channel = wanted.Project(), followedChannel(model.Environment{Settings: wanted.Settings})
	if s.channel != "" && s.absent != nil && (s.fromFile == nil || !statesAccess(*s.fromFile)) {
		return shell.Usagef("set rollout.absent in the environment's file", "--absent has no effect, because %s follows a channel", s.environment)
	}
	if s.dropVolumes != nil && (s.channel != "" || s.noDeploy) {
		return shell.Usagef("ship without the flag, and then give it to forgeyard env deploy",
			"--drop-volume has no effect with --no-deploy, or on an environment that follows a channel")
	}
	if sources.Generate, err = s.mayGenerateService(ctx, sources, wanted.Settings, existing); err != nil {
		return s.explainDenial(err)
	}
	if sources.Port != 0 && !sources.Generate {
		return shell.Usagef("set port in service.yaml instead", "--port is only for an --image that has always been shipped without a service.yaml")
	}
	created, err := s.release(ctx, sources, wanted)
	if err == nil && existing != nil {
		err = s.confirmLoss(ctx, *existing, wanted.Settings)
	}
	if err == nil && (existing == nil || s.fromFile != nil) {
		err = s.applySettings(ctx, wanted)
	}
	if err == nil && s.fromFile != nil && s.fromFile.Settings.Access != nil {
		err = s.awaitAccess(ctx, "nothing was deployed. The access rule")
	}
	if err != nil {
		return s.explainDenial(err)
	}
	if s.noDeploy {
		return s.printRelease(created)
	}
	var r model.Rollout
	if s.channel != "" {
		r, err = s.promote(ctx)
	} else {
		r, err = s.deploy(ctx, created)
	}
	if err != nil {
		return s.explainDenial(err)
	}
	return s.explainHealthcheck(s.printWatched(c, r, func(r model.Rollout) error { return s.conclude(ctx, r, sources.Generate) }))
}

// conclude takes the steps that follow a successful watch. The release's service.yaml may have been generated.
func (s *shipper) conclude(ctx context.Context, r model.Rollout, generated bool) error {
	if err := s.confirm(ctx); err != nil {
		return err
	}
	s.notePassed(r)
	if s.fromFile != nil && len(s.fromFile.Removes) > 0 {
		if err := s.removeProtections(ctx); err != nil {
			return err
		}
	}
	s.noteCaveats(ctx)
	if generated {
		s.progress("to write the service.yaml of this version: forgeyard env service %s --write", s.environment)
	}
	if len(s.domains) == 0 {
		return nil
	}
	return s.awaitDomains(ctx)
}

// findEnvironment reads the environment. If it does not exist and this command may create it, it returns nil without an error.
func (s *shipper) findEnvironment(ctx context.Context) (*model.Environment, error) {
	e, err := s.readEnvironment(ctx)
	if envops.WorthWaiting(err) { // Retry, because daemons need a few seconds to detect and report that PostgreSQL has stopped responding.
		e, err = s.readEnvironment(ctx)
	}
	// If the endpoint does not answer at all, the address is probably wrong, so do not keep retrying.
	if failed := (*client.Error)(nil); errors.As(err, &failed) && failed.Status >= 500 {
		err = s.persist(ctx, func() (err error) { e, err = s.readEnvironment(ctx); return err })
	}
	if missing, ok := errors.AsType[*client.Error](err); ok && missing.Status == http.StatusNotFound {
		if len(s.domains) > 0 || s.fromFile != nil {
			return nil, nil
		}
		missing.Problem.Hint = "to create it, add --domain NAME or --settings FILE; see also: forgeyard env list"
	}
	return &e, err
}

func (s *shipper) readEnvironment(ctx context.Context) (model.Environment, error) {
	return shell.Call1(ctx, s.App, (*client.Client).Environment, s.environment)
}

func followedChannel(e model.Environment) string {
	_, channel, _ := strings.Cut(e.Settings.Follow, "/")
	return channel
}

// persist retries an idempotent step while the daemons are unavailable, for longer than a failover takes.
func (s *shipper) persist(ctx context.Context, step func() error) error {
	err := step()
	if !envops.WorthWaiting(err) {
		return err
	}
	s.progress("trying again after: %v", err)
	return envops.Retry(ctx, func() error {
		_, _ = s.readEnvironment(ctx) // Send a read so that the client fails over if its daemon hangs. A write without an idempotency key never fails over.
		return step()
	})
}

// requestKey derives an idempotency key from the environment, the version, and the preceding rollout
// or promotion. Two concurrent ship commands get the same key, so they count as one request.
func (s *shipper) requestKey(after string) string {
	return fmt.Sprintf("ship-%.16x", sha256.Sum256([]byte(s.environment+" "+s.version+" "+after)))
}

// deploy returns the rollout of this version. It requests a new one unless an existing one can be used.
func (s *shipper) deploy(ctx context.Context, created release.Release) (r model.Rollout, err error) {
	var e model.Environment
	var history model.RolloutList
	err = s.persist(ctx, func() (err error) {
		// Read the list of rollouts before the environment. A rollout that goes live between the two reads then appears in at least one result.
		if history, err = shell.Call2(ctx, s.App, (*client.Client).Rollouts, s.environment, client.Page{}); err == nil {
			e, err = s.readEnvironment(ctx)
		}
		return err
	})
	if err != nil {
		return r, err
	}
	if existing := rolloutToJoin(e, history.Rollouts, created); existing != nil {
		s.progress("%s has a rollout already, which %s requested at %s", s.version, existing.RequestedBy, shell.Stamp(existing.RequestedAt))
		if existing.Undone {
			s.progress("that rollout was rolled back; to try it again: forgeyard env deploy %s %s --wait-for-watch", s.environment, s.version)
		}
		err = s.persist(ctx, func() (err error) {
			r, err = shell.Call1(ctx, s.App, (*client.Client).Rollout, existing.ID)
			return err
		})
		return r, err
	}
	in := model.RolloutRequest{Version: s.version, Absent: s.absent, DropVolumes: s.dropVolumes}
	if in.Shipment, err = s.shipment(ctx); err != nil {
		return r, err
	}
	key := s.requestKey("")
	if len(history.Rollouts) > 0 {
		key = s.requestKey(history.Rollouts[0].ID)
	}
	err = s.persist(ctx, func() (err error) {
		r, err = shell.Call(ctx, s.App, func(c *client.Client, ctx context.Context) (model.Rollout, error) {
			return c.RequestRollout(ctx, key, s.environment, model.Deploy, in)
		})
		return err
	})
	return r, err
}

// rolloutToJoin returns an existing rollout of the release that `forgeyard ship` should report on, or nil if it must start a new one. A
// release that failed before going live is tried again, but one that was rolled back is not. The history must be sorted newest first.
func rolloutToJoin(e model.Environment, history []model.Rollout, of release.Release) *model.Rollout {
	ofRelease := func(r model.Rollout) bool { return r.Version == of.Version && !r.RequestedAt.Before(of.CreatedAt) }
	inFlight := slices.IndexFunc(history, func(r model.Rollout) bool { return !r.State.Final() })
	wentLive := slices.IndexFunc(history, func(r model.Rollout) bool { return ofRelease(r) && r.State == model.Live })
	switch {
	case inFlight >= 0 && ofRelease(history[inFlight]) && history[inFlight].AbortedBy == "":
		return &history[inFlight]
	case wentLive >= 0 && history[wentLive].Undone:
		return &history[wentLive]
	case inFlight < 0 && e.Live != nil && ofRelease(*e.Live) && !e.Changed && (e.Mismatch == nil || !e.Mismatch.Behind):
		return e.Live
	}
	return nil
}

// confirm returns an error if the shipped version has failed during its watch period. It uses the same check as a
// promotion gate. If the hosts were rolled back to this version, a failure after its earlier rollout counts too.
func (s *shipper) confirm(ctx context.Context) error {
	var o model.Outcome
	if err := s.persist(ctx, func() (err error) { o, err = s.outcome(ctx); return err }); err != nil || o.Fate != model.FateFailed {
		return err
	}
	return errWatch.Because("%s has failed its watch period after the rollout: %s", s.version, o.Reason).Hinted("see: forgeyard env logs %s", s.environment)
}

func (s *shipper) outcome(ctx context.Context) (model.Outcome, error) {
	r, err := shell.Call2(ctx, s.App, (*client.Client).Release, s.project, s.version)
	if i := slices.IndexFunc(r.Outcomes, func(o model.Outcome) bool { return o.Environment == s.environment }); i >= 0 {
		return r.Outcomes[i], err
	}
	return model.Outcome{}, err
}
