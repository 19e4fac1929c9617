// This file shows and erases previews, and reads the scripts that their templates name.

package servicecmd

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/ship"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// readScripts replaces the names of scripts by their texts. They are relative to the settings' file.
func readScripts(s *model.Settings, file string) error {
	scripts := []*string{&s.Scrub}
	if s.Previews != nil {
		scripts = append(scripts, &s.Previews.Scrub)
	}
	for _, script := range scripts {
		if !model.NamesScript(*script) {
			continue
		}
		name := *script
		if !filepath.IsAbs(name) {
			name = filepath.Join(filepath.Dir(userinput.Path(file)), name)
		}
		text, err := textfile.Read(name)
		if *script = strings.TrimSpace(string(userinput.Text(text))) + "\n"; err != nil {
			return fmt.Errorf("scrub: %w", err)
		} else if *script == "\n" {
			return fmt.Errorf("scrub: %s is empty; to keep the data as it is, write none", name)
		}
	}
	return nil
}

func (a *app) printPreview(p model.Preview) error {
	for _, warning := range p.Warnings {
		a.Note("warning: %s", warning)
	}
	return a.Print(shell.Result{Doc: p, Names: []string{"environment/" + p.Name}, Draw: func(out *shell.Painter) {
		if p.State != model.CopyReady {
			out.Line("%s is deleted, with its data", p.Name)
			return
		}
		a.Note("%s is ready, and is erased at %s unless somebody uses it", p.Name, shell.Stamp(p.ExpiresAt))
		out.Line("%s", p.Address)
	}})
}

func (a *app) erasePreview(ctx context.Context, name string, yes bool) error {
	if err := a.Confirm(ctx, yes, "this erases the preview with its databases", "Delete "+name+"?"); err != nil {
		return err
	}
	var in model.PreviewDeletion
	if commit, _ := ship.FindCommit(ctx, "", a.IO.Getenv); commit != nil { // It only tells a pipeline's number.
		in.Pipeline = commit.Pipeline
	}
	p, err := ship.Shipper{API: a.App, Out: a.output()}.Erase(ctx, name, in)
	if err != nil {
		return err
	}
	return a.printPreview(p)
}

// drawPreviews lists the previews under their applications.
func drawPreviews(p *shell.Painter, all []model.Environment) {
	all = slices.DeleteFunc(slices.Clone(all), func(e model.Environment) bool { return e.Preview == nil })
	slices.SortStableFunc(all, func(a, b model.Environment) int {
		return strings.Compare(a.Settings.CopyOf, b.Settings.CopyOf)
	})
	var rows [][]shell.Cell
	for i, e := range all {
		v, expiry := e.Preview, ""
		if !v.ExpiresAt.IsZero() {
			expiry = shell.Stamp(v.ExpiresAt)
		}
		rows = append(rows, shell.Cells(e.Name, string(v.State), v.Address, fmt.Sprintf("%.7s", v.Commit),
			shell.BytesText(v.Bytes), expiry))
		if i+1 == len(all) || all[i+1].Settings.CopyOf != e.Settings.CopyOf {
			p.Line("")
			p.Line("previews of %s", e.Settings.CopyOf)
			p.Table([]shell.Column{
				{Head: "PREVIEW"}, {Head: "STATE"}, {Head: "ADDRESS"}, {Head: "COMMIT", Drop: 2},
				{Head: "SIZE", Drop: 1},
				{Head: "EXPIRES", Drop: 3},
			}, rows)
			rows = nil
		}
	}
}
