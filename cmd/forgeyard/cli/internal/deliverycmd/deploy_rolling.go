// This file implements the rolling strategy in forgeyard deploy: image bundles, pause and resume, progress and receipts.

package deliverycmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
	"github.com/forgeyard/forgeyard/roles/deploy/model"
)

func (a *app) buildImage(binary, out, sourceSHA string) error {
	var built *deploy.Artifact
	err := replaceFileWith(out, func(w io.Writer) (err error) {
		built, err = deploy.BuildImage(w, binary, sourceSHA)
		return err
	})
	if err != nil {
		return errBuild.Because("%v", err)
	}
	m, revision := built.Manifest, string(built.Identity.Revision)
	doc := builtDocument{APIVersion: "forgeyard.dev/v1", Kind: "DeploymentArtifact", File: out, Revision: revision, Manifest: m}
	return a.Print(shell.Result{Doc: doc, Names: []string{"artifact/" + revision}, Draw: func(p *shell.Painter) {
		p.Line("wrote %s", out)
		p.Line("  image     %s (%s)", m.Image.Short(), m.Toolchain)
		p.Hanging(12, "  source    %s at %.12s", m.Repository, m.SourceSHA)
		p.Line("  class     structural: the daemons are replaced one at a time")
	}})
}

func releaseFlag(c *cobra.Command, release *string) {
	c.Flags().StringVar(release, "release", "", "take a release's file as the daemon image: PROJECT/VERSION[/FILE]")
}

// loadArtifact loads a deployment bundle from a file or from a release. If upload is true and the file
// contains a daemon binary, that binary is uploaded first.
func (a *app) loadArtifact(ctx context.Context, files []string, release string, upload bool) ([]byte, error) {
	if (len(files) == 0) == (release == "") {
		return nil, shell.Usagef("give the file that forgeyard deploy build wrote, or --release PROJECT/VERSION", "name one BUNDLE or one release")
	}
	if release != "" {
		return a.releasedImage(ctx, release)
	}
	var image *io.SectionReader
	f, err := shell.UntilInterrupted(ctx, func() (*os.File, error) { return os.Open(files[0]) })
	if err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		return nil, shell.Usagef("name the file that forgeyard deploy build wrote", "%v", err)
	}
	defer f.Close()
	data, err := shell.UntilInterrupted(ctx, func() (data []byte, err error) {
		if data, image, err = deploy.ReadImage(f); data != nil || err != nil {
			return data, err
		}
		if data, err = io.ReadAll(io.LimitReader(f, deploy.MaxArtifact+1)); err != nil {
			return nil, shell.Usagef("name the file that forgeyard deploy build wrote", "%v", err)
		}
		return data, nil
	})
	if err != nil {
		return nil, err
	}
	if _, err := deploy.ReadArtifact(data); err != nil || image == nil || !upload {
		return data, err
	}
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	a.Note("uploading the image, %s", shell.BytesText(image.Size()))
	_, err = c.UploadImage(ctx, image)
	return data, err
}

// releasedImage returns the bundle for a daemon binary that is a file of a release. The binary needs
// no upload, because it is already in the artifact store.
func (a *app) releasedImage(ctx context.Context, name string) ([]byte, error) {
	project, rest, _ := strings.Cut(name, "/")
	version, file, _ := strings.Cut(rest, "/")
	if project == "" || version == "" {
		return nil, shell.Usagef("for example: --release forgeyard/1.4.0", "--release %q is not PROJECT/VERSION[/FILE]", name)
	}
	r, err := shell.Call2(ctx, a.App, (*client.Client).Release, project, version)
	if err != nil {
		return nil, err
	}
	var names []string
	for _, f := range r.Files {
		if f.Name == file || file == "" && len(r.Files) == 1 {
			return deploy.StoredImage(f.Digest.String(), fmt.Sprintf("release %s/%s", project, version))
		}
		names = append(names, f.Name)
	}
	return nil, shell.Usagef("its files are: "+strings.Join(names, ", "), "name the daemon's binary in the release: --release %s/%s/FILE", project, version)
}

// inFlight returns the deployment ID from the arguments, or else the ID of the deployment that is in progress.
func (a *app) inFlight(ctx context.Context, given []string) (string, error) {
	if len(given) > 0 {
		return given[0], nil
	}
	s, err := shell.Call(ctx, a.App, (*client.Client).DeployStatus)
	if err != nil {
		return "", err
	}
	if s.Pending == nil {
		return "", &shell.Refusal{Message: "no deployment is in progress", Hint: "to undo the live deployment: forgeyard deploy rollback"}
	}
	return s.Pending.ID, nil
}

func (a *app) changeDeployment(ctx context.Context, given []string, send shell.Method1[string, model.TargetDocument]) (d model.TargetDocument, err error) {
	id, err := a.inFlight(ctx, given)
	if err == nil {
		d, err = shell.Call1(ctx, a.App, send, id)
	}
	return d, err
}

func (a *app) deployPauseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pause [DEPLOYMENT]", Short: "Hold a rolling deployment before its next node", Args: shell.Args(0, 1, "[DEPLOYMENT]"),
		Long: "Hold a rolling deployment, by default the one in flight. The node that is being replaced is finished first.",
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.changeDeployment(c.Context(), given, (*client.Client).PauseDeployment)
			if err != nil {
				return err
			}
			return a.Print(targetResult(d))
		},
	}
}

func (a *app) deployResumeCommand() *cobra.Command {
	var detach bool
	c := &cobra.Command{
		Use: "resume [DEPLOYMENT]", Short: "Continue a paused rolling deployment, and follow it", Args: shell.Args(0, 1, "[DEPLOYMENT]"),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.changeDeployment(c.Context(), given, (*client.Client).ResumeDeployment)
			if err != nil {
				return err
			}
			return a.concludeDeployment(c, d, detach)
		},
	}
	shell.NoWaitFlag(c, &detach)
	return c
}

// rollingProgress prints the progress of a rolling deployment. It prints each step, pause and reason for waiting only once.
type rollingProgress struct {
	shown   int
	paused  bool
	waiting string
}

func (r *rollingProgress) note(a *app, t model.Target) {
	for ; r.shown < len(t.RollingSteps); r.shown++ {
		s := t.RollingSteps[r.shown]
		if s.Cause != "" && t.RollingSteps[r.shown-1].Cause != s.Cause {
			a.Note("  %s", s.Cause)
		}
		a.Note("  %s  %-14s +%s", s.Name, stepText(s), shell.Span(s.At.Sub(t.RequestedAt).Milliseconds()))
	}
	if t.Waiting != r.waiting {
		r.waiting = t.Waiting
		if t.Waiting != "" {
			a.Note("  waiting: %s", t.Waiting)
		}
	}
	if paused := t.PausedBy != "" && !t.State.Final(); paused != r.paused {
		r.paused = paused
		if paused {
			a.Note("  paused by %s; continue with: forgeyard deploy resume", t.PausedBy)
		}
	}
}

func stepText(s model.RollingStep) string {
	if s.Action == model.Done {
		return string(s.Outcome)
	}
	return string(s.Action)
}

// drawRolling shows where each node of a rolling deployment stands.
func drawRolling(p *shell.Painter, t model.Target) {
	if t.PausedBy != "" && !t.State.Final() {
		p.Hanging(13, "  paused     by %s, before the next node; continue with: forgeyard deploy resume", t.PausedBy)
	}
	if t.Waiting != "" {
		p.Hanging(13, "  %s    %s", p.Warn("waiting"), t.Waiting)
	}
	if r := t.Receipt; r != nil {
		p.Line("  took       %s", shell.Span(r.CompletedAt.Sub(r.StartedAt).Milliseconds()))
	}
	if t.Deployment == nil {
		return
	}
	var rows [][]shell.Cell
	began := 0
	for i, s := range t.RollingSteps {
		if i+1 < len(t.RollingSteps) && t.RollingSteps[i+1].Node == s.Node {
			continue
		}
		previous := "-"
		if s.Previous != "" {
			previous = s.Previous.Short()
		}
		rows = append(rows, shell.Cells(s.Name, stepText(s), previous, shell.Span(s.At.Sub(t.RollingSteps[began].At).Milliseconds())))
		began = i + 1
	}
	for _, n := range t.Deployment.Nodes {
		if !slices.ContainsFunc(t.RollingSteps, func(s model.RollingStep) bool { return s.Node == n.Node }) {
			rows = append(rows, shell.Cells(n.Name, "untouched", "-", "-"))
		}
	}
	p.Line("")
	p.Table([]shell.Column{{Head: "NODE"}, {Head: "OUTCOME"}, {Head: "PREVIOUS IMAGE", Drop: 1}, {Head: "TOOK"}}, rows)
}

// drawImages lists the binary that each daemon runs. Daemons report it only if a provider is configured.
func drawImages(p *shell.Painter, d model.StatusDocument) {
	var rows [][]shell.Cell
	for _, n := range d.Nodes {
		r := n.Report
		if r == nil || r.Image == "" {
			continue
		}
		deployed := shell.Plain("-")
		switch {
		case d.Pending != nil && d.Pending.Image == r.Image:
			deployed = p.Warn("in flight")
		case d.Image != nil && d.Image.Image == r.Image:
			deployed = p.Good("live")
		case d.Image != nil:
			deployed = p.Warn("not the live image")
		}
		rows = append(rows, append(shell.Cells(n.Name, r.Image.Short(), r.Build), deployed))
	}
	if rows != nil {
		p.Line("")
		p.Table([]shell.Column{{Head: "NODE"}, {Head: "IMAGE"}, {Head: "BUILD", Drop: 1}, {Head: "DEPLOYED"}}, rows)
	}
}
