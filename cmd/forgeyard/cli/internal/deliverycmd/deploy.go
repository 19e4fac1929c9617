// This file implements forgeyard deploy: the command group, and the commands that work on a bundle file.

package deliverycmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// liveLookup limits how long `deploy build` waits for the fleet's live manifest. It is short, because building a bundle also works without a fleet.
const liveLookup = 2 * time.Second

var errBuild = &access.Fault{Code: "FY-DEPLOY-012", Message: "the modules cannot be built", Hint: "no bundle was written; see: forgeyard deploy build --help"}

func (a *app) deployCommand() *cobra.Command {
	c := shell.Group(&cobra.Command{
		Use: "deploy", Short: "Change the fleet's policy modules or binary; not for applications",
		Long: "To deploy your own application, use forgeyard ship or forgeyard env deploy.\n\n" +
			"Policy modules are WebAssembly functions that admit runs and promotions, and turn webhooks into runs. " +
			"A deployment makes one set of them live on every daemon, or on none, without a restart. " +
			"A daemon image is deployed by replacing one node at a time.",
		Example: "  forgeyard deploy build ./modules --out modules.tar\n  forgeyard deploy apply modules.tar",
	})
	c.AddCommand(a.deployBuildCommand(), a.deployPlanCommand(), a.deployApplyCommand(), a.deployStatusCommand(),
		a.deployListCommand(), a.deployReceiptCommand(), a.deployPauseCommand(), a.deployResumeCommand(), a.deployAbortCommand(), a.deployRollbackCommand())
	return c
}

// builtDocument is what deploy build prints as JSON.
type builtDocument struct {
	APIVersion string          `json:"apiVersion"`
	Kind       string          `json:"kind"`
	File       string          `json:"file"`
	Revision   string          `json:"revision"`
	Manifest   deploy.Manifest `json:"manifest"`
}

func (a *app) deployBuildCommand() *cobra.Command {
	var out, image string
	var offline bool
	options := deploy.BuildOptions{}
	c := &cobra.Command{
		Use: "build DIR | build --image FILE", Short: "Write the bundle of modules, or of a daemon binary", Args: shell.Args(0, 1, "DIR"),
		Long: "Compile the modules that DIR/modules.ron lists, run their test vectors, classify the result against what is live, and write one bundle. " +
			"The same source and toolchain give the same bytes. A module's source is a Go main package or a compiled .wasm file.",
		Example: `  # DIR/modules.ron:
  #   (repository: "example.com/ci", modules: [
  #     (name: "hook.push", source: "push",
  #      vectors: "push/vectors.json")])
  forgeyard deploy build DIR --out modules.tar
  forgeyard deploy build --image bin/forgeyard --out image.tar`,
		RunE: func(c *cobra.Command, given []string) error {
			if (len(given) == 0) == (image == "") {
				return shell.Usagef("modules and daemon images are separate bundles", "name one DIR or one --image FILE")
			}
			if image != "" {
				return a.buildImage(image, cmp.Or(out, "image.tar"), options.SourceSHA)
			}
			out = cmp.Or(out, "modules.tar")
			options.Dir, options.Environ = given[0], a.IO.Environ
			if !offline {
				ctx, cancel := context.WithTimeout(c.Context(), liveLookup)
				var err error
				if options.Live, err = shell.Call(ctx, a.App, (*client.Client).LiveManifest); err != nil {
					a.Note("the live revision could not be read; comparing with an empty module set")
				}
				cancel()
			}
			data, built, err := deploy.Build(c.Context(), options)
			if err != nil {
				if c.Context().Err() != nil {
					return c.Context().Err()
				}
				return errBuild.Because("%v", err)
			}
			if err := replaceFile(out, data); err != nil {
				return errBuild.Because("write %s: %v", out, err).Hinted("choose another place with --out")
			}
			return a.Print(builtResult(out, built))
		},
	}
	c.Flags().StringVar(&out, "out", "", "file to write (default: modules.tar, or image.tar with --image)")
	c.Flags().StringVar(&image, "image", "", "pack this daemon binary for a rolling deployment")
	c.Flags().StringVar(&options.SourceSHA, "source-sha", "", "full commit SHA to record (default: HEAD of DIR; outside Git, a hash of the modules)")
	c.Flags().BoolVar(&offline, "offline", false, "do not contact a daemon, and compare with an empty module set")
	return c
}

// replaceFile writes a file atomically, so that an existing file is unchanged if the write fails.
func replaceFile(path string, content []byte) error {
	return replaceFileWith(path, func(w io.Writer) error {
		_, err := w.Write(content)
		return err
	})
}

func replaceFileWith(path string, write func(io.Writer) error) error {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return errors.New("the destination is not a regular file")
	}
	return atomicfile.WriteFrom(path, 0o644, write)
}

func builtResult(file string, built *deploy.Artifact) shell.Result {
	m, revision := built.Manifest, built.Identity.Revision
	doc := builtDocument{APIVersion: "forgeyard.dev/v1", Kind: "DeploymentArtifact", File: file, Revision: string(revision), Manifest: m}
	return shell.Result{Doc: doc, Names: []string{"artifact/" + string(revision)}, Draw: func(p *shell.Painter) {
		var rows [][]shell.Cell
		for _, module := range m.Modules {
			rows = append(rows, shell.Cells(module.Name, shell.BytesText(module.Size), module.SHA256.Short(), fmt.Sprint(len(module.Vectors))))
		}
		p.Table([]shell.Column{{Head: "MODULE"}, {Head: "SIZE"}, {Head: "SHA-256", Drop: 1}, {Head: "VECTORS PASSED"}}, rows)
		p.Line("")
		p.Line("wrote %s", file)
		p.Line("  revision  %s", revision.Short())
		p.Hanging(12, "  source    %s at %.12s", m.Repository, m.SourceSHA)
		p.Hanging(12, "  class     %s: %s", string(m.Classification.Class), strings.Join(m.Classification.Reasons, "; "))
	}}
}

func (a *app) deployPlanCommand() *cobra.Command {
	var release string
	c := &cobra.Command{
		Use: "plan BUNDLE", Short: "Show what a bundle would change, and what blocks it", Args: shell.Args(0, 1, "BUNDLE"),
		Long: "Check every precondition of a deployment and change nothing. The exit code is 5 when one fails.",
		RunE: func(c *cobra.Command, given []string) error {
			data, err := a.loadArtifact(c.Context(), given, release, false)
			if err != nil {
				return err
			}
			d, err := shell.Upload(c.Context(), a.App, func(c *client.Client, ctx context.Context) (model.PlanDocument, error) {
				return c.PlanDeployment(ctx, data)
			})
			if err != nil {
				return err
			}
			if err := a.Print(planResult(d)); err != nil || len(d.Problems) == 0 {
				return err
			}
			return shell.Verdict{Code: shell.ExitRefused}
		},
	}
	releaseFlag(c, &release)
	return c
}

func planResult(d model.PlanDocument) shell.Result {
	return shell.Result{Doc: d, Names: []string{"artifact/" + string(d.Revision)}, Draw: func(p *shell.Painter) {
		if d.Image != "" {
			p.Line("image %s would be installed on %s, one at a time", d.Image.Short(), numberOf(d.Nodes, "node"))
		} else {
			p.Line("revision %s would replace %s on %s", d.Revision.Short(), d.Live.Short(), numberOf(d.Nodes, "node"))
			p.Hanging(11, "  changes  %s", listOrNone(d.Changed))
		}
		if len(d.Problems) == 0 {
			p.Line("%s: every precondition holds", p.Good("ready"))
			return
		}
		p.Line("%s: %s", p.Bad("blocked"), numberOf(len(d.Problems), "problem"))
		for _, problem := range d.Problems {
			p.Hanging(4, "  - %s", problem)
		}
	}}
}

func listOrNone(names []string) string { return cmp.Or(strings.Join(names, ", "), "none") }

func (a *app) deployApplyCommand() *cobra.Command {
	var key, release string
	var detach bool
	c := &cobra.Command{
		Use: "apply BUNDLE", Short: "Make a bundle live on every daemon", Args: shell.Args(0, 1, "BUNDLE"),
		Long: "Upload a bundle, follow its deployment, and print the receipt. The exit code is 0 when it went live, 5 when it was refused " +
			"before any change, and 1 when it was rolled back. Ctrl-C stops the output, but not the deployment.",
		RunE: func(c *cobra.Command, given []string) error {
			data, err := a.loadArtifact(c.Context(), given, release, true)
			if err != nil {
				return err
			}
			d, err := shell.Upload(c.Context(), a.App, func(c *client.Client, ctx context.Context) (model.TargetDocument, error) {
				return c.Deploy(ctx, key, data)
			})
			if err != nil {
				return err
			}
			return a.concludeDeployment(c, d, detach)
		},
	}
	c.Flags().StringVar(&key, "idempotency-key", "", "repeating the command with this key returns the first deployment")
	releaseFlag(c, &release)
	shell.NoWaitFlag(c, &detach)
	return c
}

func numberOf(n int, word string) string { return shell.Count(n) + " " + shell.Plural(n, word) }
