// This file implements forgeyard env changes --revert.

package servicecmd

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"strings"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// revert has the host take some commits back. It asks first, if the request says so.
func (a *app) revert(ctx context.Context, name string, in model.RevertRequest) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	output, hostsOutput := io.Pipe()
	hostsInput, input := io.Pipe()
	defer output.Close()
	defer input.Close()
	ended := tasks.Async(func() error {
		defer hostsOutput.Close()
		return a.askHost(ctx, name, "the commit cannot be reverted", model.DataRequest{Revert: &in}, hostsInput,
			hostsOutput)
	})
	lines := bufio.NewReader(output)
	read := func() (r model.RevertReport, err error) {
		line, _ := lines.ReadBytes('\n') // If that fails, the command has ended.
		if err = json.Unmarshal(line, &r); err != nil {
			if failure := <-ended; failure != nil {
				err = failure
			}
		}
		return r, err
	}
	report, err := read()
	if err == nil && in.Asks && !report.IsRefused && len(report.Tables) > 0 {
		if err := a.Confirm(ctx, false, describeRevert(report), "Revert?"); err != nil {
			cancel()
			<-ended
			return err
		}
		_, _ = input.Write([]byte("y")) // The next read reports an error.
		report, err = read()
	}
	if err != nil {
		return err
	}
	if in.DryRun && !report.IsRefused {
		a.Note("%s", describeRevert(report))
		_, _ = io.Copy(a.IO.Out, lines) // A closed output ends the command.
		_ = output.Close()
		return <-ended
	}
	<-ended // The report is the result.
	err = a.Print(shell.Result{Doc: report, Draw: func(p *shell.Painter) {
		for line := range strings.Lines(describeRevert(report)) {
			p.Hanging(4, "%s", strings.TrimSuffix(line, "\n"))
		}
		if report.IsDone && len(report.Tables) > 0 {
			p.Line("the moment before this revert is %s", report.Point)
		}
	}})
	if err == nil && report.IsRefused {
		return errCommand.Because("later writes conflict with the revert, so nothing was changed").
			Hinted("to keep those values, and revert the rest, add --keep-newer")
	}
	return err
}

// describeRevert returns the lines of a plan or a result.
func describeRevert(r model.RevertReport) string {
	var lines, tables []string
	for _, conflict := range r.Conflicts {
		lines = append(lines, "changed since: "+conflict)
	}
	if r.More > 0 {
		lines = append(lines, fmt.Sprintf("and %d more", r.More))
	}
	var putBack, restored int64
	for _, t := range r.Tables {
		putBack, restored = putBack+t.PutBack, restored+t.Restored
		tables = append(tables, fmt.Sprint(t.Table, " ", t.PutBack+t.Restored))
	}
	format := "this puts %d deleted rows back and restores %d updated ones, in one transaction (%s); " +
		"no other row changes"
	if r.IsDone {
		format = "%d deleted rows are back, and %d updated ones are restored (%s); no other row was changed"
	}
	switch {
	case r.IsRefused:
		return strings.Join(lines, "\n")
	case len(tables) == 0:
		lines = append(lines, "no row needs a change")
	default:
		lines = append(lines, fmt.Sprintf(format, putBack, restored, strings.Join(tables, ", ")))
	}
	if r.Inserted > 0 {
		lines = append(lines, fmt.Sprintf("the %d rows that were inserted stay", r.Inserted))
	}
	return strings.Join(lines, "\n")
}
