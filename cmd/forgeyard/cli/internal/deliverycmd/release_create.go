// This file implements forgeyard release create: from local files, from the outputs of a run, or both.

package deliverycmd

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/releasefiles"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// createTimeout is a longer default for --timeout, because the daemon may have to copy gigabytes of artifacts.
const createTimeout = 30 * time.Minute

func (a *app) releaseCreateCommand() *cobra.Command {
	var run string
	var paths, artifacts []string
	c := &cobra.Command{
		Use: "create PROJECT VERSION", Short: "Create a release from files or from the outputs of a run", Args: shell.Args(2, -1, "PROJECT VERSION"),
		Long: "Create a release. A file keeps its base name, and a directory gives its contents without .git, .hg and .svn.\n" +
			"A release never changes: creating it again with the same files succeeds, and with other files fails.",
		Example: "  forgeyard release create app 1.4.0 --from-run RUN\n" +
			"  forgeyard release create app 1.4.0 --file dist/*\n" +
			"  forgeyard release create app 1.4.0 --from-run RUN --artifact arm/app=arm64",
		RunE: func(c *cobra.Command, given []string) (err error) {
			in := model.CreateRequest{Project: given[0], Version: given[1], Artifacts: selections(artifacts)}
			switch {
			case len(paths) == 0 && len(given) > 2:
				return shell.Usagef("name files with --file", "%s takes PROJECT VERSION, %d given", c.CommandPath(), len(given))
			case run == "" && len(paths) == 0:
				return shell.Usagef("add --from-run RUN or --file PATH", "a release needs files")
			case run == "" && len(artifacts) > 0:
				return shell.Usagef("add --from-run RUN", "--artifact selects outputs of a run, but no run is given")
			}
			if err := model.CheckName("project", in.Project); err != nil {
				return err
			}
			if err := model.CheckVersion(in.Version); err != nil {
				return err
			}
			if run != "" {
				if in.Run, err = a.RunID(c.Context(), run); err != nil {
					return err
				}
			}
			// Treat the remaining arguments as files too, because a shell expands --file dist/* into several arguments.
			if in.Files, err = a.uploadReleaseFiles(c.Context(), append(paths, given[2:]...)); err != nil {
				return err
			}
			if !c.Flags().Changed("timeout") {
				a.Timeout = createTimeout
			}
			r, err := shell.Call1(c.Context(), a.App, (*client.Client).CreateRelease, in)
			if err != nil {
				return err
			}
			return a.Print(releaseResult(r))
		},
	}
	c.Flags().StringVar(&run, "from-run", "", "take the outputs of this run, which must have succeeded")
	c.Flags().StringArrayVar(&artifacts, "artifact", nil, "take only this output: [JOB/]NAME[=FOLDER]; repeat it for more")
	c.Flags().StringArrayVar(&paths, "file", nil, "add a file or a directory's contents: PATH[=NAME]; repeat it for more")
	return c
}

func selections(flags []string) (picks []model.Selection) {
	for _, text := range flags {
		var s model.Selection
		s.Name, s.Dir, _ = strings.Cut(text, "=")
		if i := strings.LastIndexByte(s.Name, '/'); i >= 0 {
			s.Job, s.Name = s.Name[:i], s.Name[i+1:]
		}
		picks = append(picks, s)
	}
	return picks
}

// uploadReleaseFiles checks all the files before it sends the first.
func (a *app) uploadReleaseFiles(ctx context.Context, flags []string) ([]model.File, error) {
	if len(flags) == 0 {
		return nil, nil
	}
	found, err := releasefiles.FromFlags(releasefiles.OutputOf(a.App), flags)
	if err != nil {
		return nil, err
	}
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	uploader := releasefiles.Uploader{Client: c, Meter: &releasefiles.Meter{Out: releasefiles.OutputOf(a.App)}}
	return releasefiles.Entries(found), uploader.Upload(ctx, found)
}
