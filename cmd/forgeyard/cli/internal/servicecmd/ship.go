// This file is the command forgeyard ship: its flags, its questions and its result. Package ship has its steps.

package servicecmd

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	release "github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const noHealthcheckFlag = "no-healthcheck"

// shipFlags is the command line of forgeyard ship. Most flags are fields of the request, and read completes that.
type shipFlags struct {
	ship.Request
	set *pflag.FlagSet

	commit, settingsFile string
	absent               int
	yes, preview, fresh  bool
}

func (a *app) shipCommand() *cobra.Command {
	var flags shipFlags
	c := &cobra.Command{
		Use: "ship ENV", Short: "Deploy an image or files, and check that they stay healthy", Args: shell.Args(1, -1, "ENV"),
		Long: "Create a release of service.yaml and an image or files, and deploy it. " +
			"If the environment follows a channel, promote the release to that channel. " +
			"The exit code is 0 only if this version went live and passed its watch. --timeout limits the whole command.\n\n" +
			"With --domain, an environment that does not exist is created on all hosts. An image then needs no " +
			"service.yaml: its own command runs, and gets requests on the port that it exposes, or on that of the " +
			"live version.\n\n" +
			"An existing environment is changed only by --settings. If that file omits one of these protections, " +
			"the environment keeps it: " + allProtections() + ". To remove one, set it to none.\n\n" +
			"Repeating the command with the same content makes no second release, and follows the rollout that " +
			"exists. It refuses to bring old code back by accident: a commit that was rolled back, a pipeline that " +
			"a newer one has overtaken, or an outdated image that service.yaml still names. " +
			"For a CI system, create a token with: forgeyard token create NAME --ship ENV",
		Example: "  forgeyard ship shop/production --image shop:latest    # of Podman or Docker\n" +
			"  forgeyard ship shop/production --image shop.tar --domain shop.example.org\n" +
			"  forgeyard ship shop/production --image shop.tar --settings production.yaml\n" +
			"  forgeyard ship shop/production --image REGISTRY/shop:1.4\n" +
			"  forgeyard ship shop/production --keep-image           # a new service.yaml\n" +
			"  forgeyard ship shop/pr-12 --preview --image shop.tar\n" +
			"  forgeyard ship shop/production --file dist --version 1.4.0",
		RunE: withEnv(func(c *cobra.Command, name string, rest []string) error {
			if err := flags.check(c, rest); err != nil {
				return err
			}
			if err := flags.read(c.Context(), a, name, rest); err != nil {
				return err
			}
			return a.withinTimeout(c, name, func() error { return a.ship(c, &flags) })
		}),
	}
	flags.define(c)
	return c
}

func (a *app) ship(c *cobra.Command, flags *shipFlags) error {
	shipper := ship.Shipper{
		API: a.App,
		User: &shipUser{
			consent: consent{a, flags.yes}, command: c, migration: migrationLog{view: &rolloutView{app: a}},
		},
		Out:       a.output(),
		Uploads:   releasefiles.OutputOf(a.App),
		SkipSites: a.Transport != nil,
	}
	if flags.preview {
		p, err := shipper.RunPreview(c.Context(), flags.Request, flags.fresh)
		if err != nil {
			return err
		}
		return a.printPreview(p)
	}
	result, err := shipper.Run(c.Context(), flags.Request)
	switch {
	case result.Verdict != nil:
		err = a.printVerdict(c.Context(), *result.Verdict, err)
	case err == nil:
		return a.printRelease(flags.Environment, result.Release.Release)
	}
	return flags.explain(err, result)
}

// printRelease prints the result of forgeyard ship --no-deploy.
func (a *app) printRelease(environment string, r release.Release) error {
	names := []string{"release/" + r.Project + "/" + r.Version}
	return a.Print(shell.Result{Doc: r, Names: names, Draw: func(p *shell.Painter) {
		p.Line("release %s %s is ready; nothing was deployed", r.Project, p.Names.Name(environment, r.Version).String())
		p.Prose("next: forgeyard env plan %s %s", environment, r.Version)
	}})
}

// shipUser implements ship.User with the command's terminal.
type shipUser struct {
	consent
	command   *cobra.Command
	migration migrationLog
}

func (u *shipUser) ShowMigration(ctx context.Context, r model.Rollout) { u.migration.show(ctx, r) }

func (u *shipUser) Watch(_ context.Context, r model.Rollout) (envops.Verdict, error) {
	return u.awaitVerdict(u.command, r)
}

func imageOrigins() []string {
	return []string{string(releasefiles.Podman), string(releasefiles.Docker), string(releasefiles.Registry)}
}

func (s *shipFlags) define(c *cobra.Command) {
	s.set = c.Flags()
	f, from := s.set, &s.Sources
	f.StringVar(&from.Image, "image", "",
		"an archive, an OCI layout, an image of Podman or Docker, or a name that begins with its registry")
	f.StringVar((*string)(&from.From), "from", "",
		"where to find the image, if its name is ambiguous: "+strings.Join(imageOrigins(), "|"))
	f.BoolVar(&from.Pull, "pull", false,
		"fetch a registry's image with this machine's Docker or Podman and its login, and upload it")
	f.BoolVar(&s.KeepImage, "keep-image", false, "release a changed service.yaml with the image that is live")
	f.BoolVar(&from.NoHealthcheck, noHealthcheckFlag, false,
		"ignore the image's HEALTHCHECK; with a domain, the front page is checked instead")
	f.StringArrayVar(&from.Files, "file", nil, "add a file or a directory's contents: PATH[=NAME]; repeat it for more")
	f.StringVar(&from.Service, "service", "",
		"the service's `file` (default: service.yaml, or what the environment names)")
	f.StringSliceVar(&s.Domains, "domain", nil,
		"create the environment with this `name` unless it exists, and wait for HTTPS; repeat it for more")
	f.IntVar(&from.Port, "port", 0, "without a service.yaml: the `port` on which the image listens "+
		"(default: the live port, or else the exposed one)")
	f.StringVar(&s.settingsFile, "settings", "",
		"apply the environment's `file` before the deployment; a change needs the permission env.manage")
	f.StringVar(&s.Version, "version", "", "the release's version (default: derived from its content)")
	f.StringVar(&s.commit, "commit", "",
		"the full `hash` of the commit that was built, or "+ship.NoCommit+" (default $CI_COMMIT_SHA or $GITHUB_SHA)")
	f.BoolVar(&s.NoDeploy, "no-deploy", false, "only create the release, for example before env restore")
	f.IntVar(&s.absent, "absent", 0, absentUsage)
	f.BoolVarP(&s.yes, "yes", "y", false, discardUsage)
	dropVolumeFlag(c, &s.DropVolumes)
	f.BoolVar(&s.preview, "preview", false,
		"ship to a preview with databases of its own, and create it unless it exists")
	f.BoolVar(&s.fresh, "fresh", false, "with --preview: erase its data first")
	for _, other := range []string{"domain", "settings", "keep-image", "no-deploy", "absent", "drop-volume"} {
		c.MarkFlagsMutuallyExclusive("preview", other)
	}
	shell.CompleteFlag(c, "from", imageOrigins())
}

// check refuses a command line that is wrong in every fleet. The arguments after ENV are in rest.
func (s *shipFlags) check(c *cobra.Command, rest []string) error {
	given, from := s.set.Changed, s.Sources
	isPort := from.Port >= 1 && from.Port <= 65535
	namesImage := from.Image != "" || from.From != "" || from.Pull
	changesEnvironment := len(s.Domains) > 0 || given("settings")
	switch {
	case len(rest) > 0 && len(from.Files) == 0:
		return shell.Usagef("name an image with --image, files with --file, and a version with --version",
			"%s takes ENV, %d given", c.CommandPath(), len(rest)+1)
	case from.From != "" && !slices.Contains(imageOrigins(), string(from.From)):
		return shell.Usagef("choose one of "+strings.Join(imageOrigins(), ", "), "--from: unknown origin %q", from.From)
	// An empty --image probably comes from an unset variable in a CI job, and the default would be the wrong image.
	case given("image") && from.Image == "":
		return shell.Usagef("name the image, or leave the flag out", "--image is empty")
	case given("commit") && s.commit == "":
		return shell.Usagef("name the commit, or write --commit "+ship.NoCommit, "--commit is empty")
	case given("port") && !isPort:
		return shell.Usagef("for example --port 3000", "--port must be from 1 to 65535")
	case given("domain") && len(s.Domains) == 0:
		return shell.Usagef("name the domain, or leave the flag out", "--domain is empty")
	case len(s.Domains) > 0 && given("settings"):
		return shell.Usagef("list the domains in the file", "--domain cannot be combined with --settings")
	case s.NoDeploy && changesEnvironment:
		return shell.Usagef("store the settings with forgeyard env set",
			"--no-deploy changes no environment, so it takes no --domain or --settings")
	case s.KeepImage && namesImage:
		return shell.Usagef("leave one of them out",
			"--keep-image ships the live image, so it takes no --image, --from or --pull")
	case from.Pull && from.From == releasefiles.Registry:
		return shell.Usagef("leave one of them out",
			"--pull, which uploads the image, cannot be combined with --from registry")
	case s.fresh && !s.preview:
		return shell.Usagef("add --preview", "--fresh is only for a preview")
	case s.absent < 0:
		return shell.Usagef("for example --absent 1", "--absent must not be negative")
	case given("version"):
		return release.CheckVersion(s.Version)
	}
	return nil
}

// read completes the request with the arguments, the CI system's commit and the file of --settings.
func (s *shipFlags) read(ctx context.Context, a *app, environment string, rest []string) (err error) {
	s.Environment = environment
	// The remaining arguments are files too, because a shell expands --file dist/* into several arguments.
	s.Sources.Files = append(s.Sources.Files, rest...)
	if s.set.Changed("absent") {
		s.Absent = &s.absent
	}
	if s.Commit, err = ship.FindCommit(ctx, s.commit, a.IO.Getenv); err != nil {
		return err
	}
	if s.Domains, err = readDomains(s.Domains); err != nil {
		return err
	}
	if !s.set.Changed("settings") {
		return nil
	}
	file, err := a.readSettings(s.settingsFile)
	if err != nil {
		return err
	}
	if file.Settings.Name != environment {
		return shell.Usagef("name the file of "+environment,
			"--settings: %s describes %s", s.settingsFile, file.Settings.Name)
	}
	s.Settings = &file
	return nil
}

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
