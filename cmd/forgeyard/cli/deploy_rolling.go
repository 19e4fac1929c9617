// The rolling lane in forgeyard deploy: image bundles, pause and resume, progress and receipts.

package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/deploy"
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
	return a.print(result{doc: doc, names: []string{"artifact/" + revision}, draw: func(p *painter) {
		p.line("wrote %s", out)
		p.line("  image     %s (%s)", m.Image.Short(), m.Toolchain)
		p.hanging(12, "  source    %s at %.12s", m.Repository, m.SourceSHA)
		p.line("  class     structural: the daemons are replaced one at a time")
	}})
}

func releaseFlag(c *cobra.Command, release *string) {
	c.Flags().StringVar(release, "release", "", "take a release's file as the daemon image: PROJECT/VERSION[/FILE]")
}

// loadArtifact returns the bundle of a file or of a release. With upload, a file's image is stored first.
func (a *app) loadArtifact(ctx context.Context, files []string, release string, upload bool) ([]byte, error) {
	if (len(files) == 0) == (release == "") {
		return nil, usagef("give the file that forgeyard deploy build wrote, or --release PROJECT/VERSION", "name one BUNDLE or one release")
	}
	if release != "" {
		return a.releasedImage(ctx, release)
	}
	var image *io.SectionReader
	f, err := untilInterrupted(ctx, func() (*os.File, error) { return os.Open(files[0]) })
	if err != nil {
		return nil, cmp.Or(ctx.Err(), usagef("name the file that forgeyard deploy build wrote", "%v", err))
	}
	defer f.Close()
	data, err := untilInterrupted(ctx, func() (data []byte, err error) {
		if data, image, err = deploy.ReadImage(f); data != nil || err != nil {
			return data, err
		}
		if data, err = io.ReadAll(io.LimitReader(f, deploy.MaxArtifact+1)); err != nil {
			return nil, usagef("name the file that forgeyard deploy build wrote", "%v", err)
		}
		return data, nil
	})
	if err != nil {
		return nil, err
	}
	if _, err := deploy.ReadArtifact(data); err != nil || image == nil || !upload {
		return data, err
	}
	c, err := a.client(ctx)
	if err != nil {
		return nil, err
	}
	a.note("uploading the image, %s", bytesText(image.Size()))
	_, err = c.UploadImage(ctx, image)
	return data, err
}

// releasedImage needs no upload: a release's files are in the same store as images.
func (a *app) releasedImage(ctx context.Context, name string) ([]byte, error) {
	project, rest, _ := strings.Cut(name, "/")
	version, file, _ := strings.Cut(rest, "/")
	if project == "" || version == "" {
		return nil, usagef("for example: --release forgeyard/1.4.0", "--release %q is not PROJECT/VERSION[/FILE]", name)
	}
	r, err := call2(ctx, a, (*client.Client).Release, project, version)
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
	return nil, usagef("its files are: "+strings.Join(names, ", "), "name the daemon's binary in the release: --release %s/%s/FILE", project, version)
}

// inFlight returns the id that was given, or else that of the deployment in flight.
func (a *app) inFlight(ctx context.Context, given []string) (string, error) {
	if len(given) > 0 {
		return given[0], nil
	}
	s, err := call(ctx, a, (*client.Client).DeployStatus)
	if err != nil {
		return "", err
	}
	if s.Pending == nil {
		return "", &refusal{message: "no deployment is in flight", hint: "to undo the live one: forgeyard deploy rollback"}
	}
	return s.Pending.ID, nil
}

func (a *app) changeDeployment(ctx context.Context, given []string, send method1[string, deploy.TargetDocument]) (d deploy.TargetDocument, err error) {
	id, err := a.inFlight(ctx, given)
	if err == nil {
		d, err = call1(ctx, a, send, id)
	}
	return d, err
}

func (a *app) deployPauseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "pause [DEPLOYMENT]", Short: "Hold a rolling deployment before its next node", Args: args(0, 1, "[DEPLOYMENT]"),
		Long: "Hold a rolling deployment, by default the one in flight. The node that is being replaced is finished first.",
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.changeDeployment(c.Context(), given, (*client.Client).PauseDeployment)
			if err != nil {
				return err
			}
			return a.print(targetResult(d))
		},
	}
}

func (a *app) deployResumeCommand() *cobra.Command {
	var detach bool
	c := &cobra.Command{
		Use: "resume [DEPLOYMENT]", Short: "Continue a paused rolling deployment, and follow it", Args: args(0, 1, "[DEPLOYMENT]"),
		RunE: func(c *cobra.Command, given []string) error {
			d, err := a.changeDeployment(c.Context(), given, (*client.Client).ResumeDeployment)
			if err != nil {
				return err
			}
			return a.concludeDeployment(c, d, detach)
		},
	}
	detachFlag(c, &detach)
	return c
}

// rollingProgress prints each step, each pause and each reason to wait once.
type rollingProgress struct {
	shown   int
	paused  bool
	waiting string
}

func (r *rollingProgress) note(a *app, t deploy.Target) {
	for ; r.shown < len(t.RollingSteps); r.shown++ {
		s := t.RollingSteps[r.shown]
		if s.Cause != "" && t.RollingSteps[r.shown-1].Cause != s.Cause {
			a.note("  %s", s.Cause)
		}
		a.note("  %s  %-14s +%s", s.Name, stepText(s), span(s.At.Sub(t.RequestedAt).Milliseconds()))
	}
	if t.Waiting != r.waiting {
		if r.waiting = t.Waiting; t.Waiting != "" {
			a.note("  waiting: %s", t.Waiting)
		}
	}
	if paused := t.PausedBy != "" && !t.State.Final(); paused != r.paused {
		if r.paused = paused; paused {
			a.note("  paused by %s; continue with: forgeyard deploy resume", t.PausedBy)
		}
	}
}

func stepText(s deploy.RollingStep) string {
	if s.Action == deploy.StepDone {
		return string(s.Outcome)
	}
	return string(s.Action)
}

// drawRolling shows where each node of a rolling deployment stands.
func drawRolling(p *painter, t deploy.Target) {
	if t.PausedBy != "" && !t.State.Final() {
		p.hanging(13, "  paused     by %s, before the next node; continue with: forgeyard deploy resume", t.PausedBy)
	}
	if t.Waiting != "" {
		p.hanging(13, "  %s    %s", p.warn("waiting"), t.Waiting)
	}
	if r := t.Receipt; r != nil {
		p.line("  took       %s", span(r.CompletedAt.Sub(r.StartedAt).Milliseconds()))
	}
	if t.Deployment == nil {
		return
	}
	var rows [][]cell
	began := 0
	for i, s := range t.RollingSteps {
		if i+1 < len(t.RollingSteps) && t.RollingSteps[i+1].Node == s.Node {
			continue
		}
		previous := "-"
		if s.Previous != "" {
			previous = s.Previous.Short()
		}
		rows = append(rows, cells(s.Name, stepText(s), previous, span(s.At.Sub(t.RollingSteps[began].At).Milliseconds())))
		began = i + 1
	}
	for _, n := range t.Deployment.Nodes {
		if !slices.ContainsFunc(t.RollingSteps, func(s deploy.RollingStep) bool { return s.Node == n.Node }) {
			rows = append(rows, cells(n.Name, "untouched", "-", "-"))
		}
	}
	p.line("")
	p.table([]column{{head: "NODE"}, {head: "OUTCOME"}, {head: "PREVIOUS IMAGE", drop: 1}, {head: "TOOK"}}, rows)
}

// drawImages lists the daemons' images, which they report once a provider is configured.
func drawImages(p *painter, d deploy.StatusDocument) {
	var rows [][]cell
	for _, n := range d.Nodes {
		r := n.Report
		if r == nil || r.Image == "" {
			continue
		}
		deployed := plain("-")
		switch {
		case d.Pending != nil && d.Pending.Image == r.Image:
			deployed = p.warn("in flight")
		case d.Image != nil && d.Image.Image == r.Image:
			deployed = p.good("live")
		case d.Image != nil:
			deployed = p.warn("not the live image")
		}
		rows = append(rows, append(cells(n.Name, r.Image.Short(), r.Build), deployed))
	}
	if rows != nil {
		p.line("")
		p.table([]column{{head: "NODE"}, {head: "IMAGE"}, {head: "BUILD", drop: 1}, {head: "DEPLOYED"}}, rows)
	}
}
