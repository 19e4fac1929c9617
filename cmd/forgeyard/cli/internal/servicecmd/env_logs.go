// This file implements forgeyard env logs: searching and following the logs of all hosts, merged by time.

package servicecmd

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/render"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/envops"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// followEvery is how often `env logs --follow` asks for a log that it cannot stream.
	followEvery = 500 * time.Millisecond
	// hostsEvery is the least time between two of its checks for new hosts.
	hostsEvery = 3 * time.Second
)

func (a *app) envLogsCommand() *cobra.Command {
	var search client.LogSearch
	var since, until string
	var follow bool
	c := &cobra.Command{
		Use: "logs ENV [HOST]", Short: "Show, search or follow a service's output or its requests", Args: shell.Args(1, 2, "ENV [HOST]"),
		Long: "Each host searches its own log, and the lines are merged by time. With a filter or --requests, -o json prints one object for each line.",
		Example: "  forgeyard env logs -f shop/production\n" +
			"  forgeyard env logs shop/production --since 2h --grep timeout --process worker\n" +
			"  forgeyard env logs shop/production --requests --grep '\"status\":5' -o json",
		RunE: withEnv(func(c *cobra.Command, name string, host []string) (err error) {
			search.Environment, search.Host = name, shell.First(host)
			search.Query.Since, search.Query.Until, err = parsePeriod(since, until, typedtime.Local())
			switch counted := c.Flags().Changed("lines"); {
			case err != nil:
				return err
			case search.Lines < 1:
				return shell.Usagef("to see all lines of a period, use --since", "--lines must be at least 1")
			case follow && until != "":
				return shell.Usagef("leave one of them out", "--follow cannot be combined with --until")
			case since != "" && !counted:
				search.Lines = 0
			}
			return a.showLogs(c.Context(), search, follow, !c.Flags().Changed("lines"))
		}),
	}
	f := c.Flags()
	f.IntVarP(&search.Lines, "lines", "n", 100, "how many of each host's last lines to show; with --since, all by default")
	f.BoolVarP(&follow, "follow", "f", false, "keep printing new lines until Ctrl-C")
	f.StringVar(&since, "since", "", "only lines from this `time` on: 2h for two hours ago, 2026-03-01, or \"2026-03-01 14:00\" in local time")
	f.StringVar(&until, "until", "", "only lines up to this `time`; the same date as --since means that whole day")
	f.StringVar(&search.Query.Grep, "grep", "", "only lines whose text matches this regular `expression`")
	f.StringVar(&search.Query.Process, "process", "", "only the lines of this process or task: a `name` such as web, worker, worker.2 or proxy")
	f.BoolVar(&search.Query.Requests, "requests", false, "read the proxy's request log, and not the output")
	return c
}

// parsePeriod reads --since and --until. A date means the start of that day. But if --until names the day on which the
// period begins, it means the end of that day.
func parsePeriod(sinceText, untilText string, r typedtime.Reader) (since, until time.Time, err error) {
	from, err := shell.ReadTime("--since", sinceText, r)
	if err != nil {
		return since, until, err
	}
	to, err := shell.ReadTime("--until", untilText, r)
	if !from.IsZero() && !from.Before(to.Time) && !from.After(to.End()) {
		return from.Time, to.End(), err
	}
	return from.Time, to.Time, err
}

// logPrinter writes the lines of all hosts. It is safe for concurrent use.
type logPrinter struct {
	*app
	mu     sync.Mutex
	out    *bufio.Writer
	colour bool
	text   []byte // the buffer of line
}

// line prints one log line. It keeps tabs, and on a terminal also colours, and replaces all other control characters.
func (p *logPrinter) line(l model.LogLine) error {
	if p.Structured() {
		p.text = l.AppendJSON(p.text[:0])
	} else if p.text = l.AppendTo(append(append(p.text[:0], l.Host...), " | "...)); !render.IsPlain(p.text) {
		p.text = append(p.text[:0], render.CleanLog(l.Host, false)+" | "+render.CleanLog(l.String(), p.colour)...)
	}
	p.text = append(p.text, '\n')
	_, err := p.out.Write(p.text)
	return err
}

// trouble says why a host's lines are missing or incomplete.
func (p *logPrinter) trouble(h model.HostLog) {
	_ = p.out.Flush() // The error is ignored, because printing the next line reports it.
	if h.Error != "" {
		p.Note("%s: no output: %s", h.Host, h.Error)
	}
	if h.Note != "" {
		p.Note("%s: %s", h.Host, h.Note)
	}
}

// showLogs prints the lines that match the search and, if follow is set, keeps printing new ones. byDefault is true if the
// user did not choose the number of lines.
func (a *app) showLogs(ctx context.Context, search client.LogSearch, follow, byDefault bool) error {
	api, err := a.Client(ctx)
	if err != nil {
		return err
	}
	p := &logPrinter{app: a, out: bufio.NewWriterSize(a.IO.Out, 64<<10), colour: a.Painter().Colour}
	readers, omitted, err := api.LogReaders(ctx, search)
	if err != nil {
		return err
	}
	ctx, stopStreams := context.WithCancel(ctx)
	defer stopStreams()
	for _, r := range readers {
		r.Stream(ctx, follow)
	}
	if omitted > 0 {
		a.Note("%d more hosts are left out; name a host to read its log", omitted)
	}
	filtered := search.Query != model.LogQuery{}
	switch wholeHosts := a.Structured() && !filtered; { // Unfiltered structured output has one document for each host.
	case wholeHosts && follow:
		return p.follow(ctx, api, search, readers, func(h model.HostLog) error { return json.NewEncoder(p.out).Encode(plainHostLog(h)) })
	case wholeHosts:
		return a.printHostLogs(ctx, readers, omitted)
	}
	counts := map[string]int{}
	err = client.MergeLogs(ctx, readers, p.trouble, func(l model.LogLine) error { counts[l.Host]++; return p.line(l) })
	unflushed := p.out.Flush() // Flush even after a failure, so that the lines before it are printed.
	if err != nil {
		return err
	}
	if unflushed != nil {
		return unflushed
	}
	if filtered && len(counts) == 0 && len(readers) > 0 {
		a.explainNoMatch(ctx, api, search, follow)
	}
	switch {
	case follow:
		return p.follow(ctx, api, search, readers, p.page)
	case len(readers) == 0:
		a.Note("no host has run %s yet", search.Environment)
	}
	for _, r := range readers {
		if filtered && byDefault && search.Lines > 0 && counts[r.Host] == search.Lines {
			a.Note("%s: showing only this host's last %d matching lines; for more, use --lines or --since", r.Host, search.Lines)
		}
	}
	return nil
}

// explainNoMatch tells the user that the filter matched nothing, so that they do not conclude that the service logged nothing.
func (a *app) explainNoMatch(ctx context.Context, api *client.Client, search client.LogSearch, follow bool) {
	var unknown error
	if search.Query.Process != "" {
		if e, err := api.Environment(ctx, search.Environment); err == nil { // An error here is ignored, because the search itself has succeeded.
			unknown = e.CheckLogProcess(search.Query.Process)
		}
	}
	switch {
	case unknown != nil:
		a.Note("no line matches: %s", unknown.Error())
	case !follow:
		a.Note("no line matches")
	}
}

func (p *logPrinter) page(h model.HostLog) error {
	p.trouble(h)
	for _, l := range h.Lines() {
		if err := p.line(l); err != nil {
			return err
		}
	}
	return nil
}

// plainHostLog converts one page of a host's log to the format of a response without paging.
func plainHostLog(h model.HostLog) model.HostLog {
	var text strings.Builder
	for _, l := range h.Lines() {
		text.WriteString(l.String() + "\n")
	}
	return model.HostLog{Host: h.Host, Text: text.String(), Error: h.Error, Next: h.Next, Note: h.Note}
}

func (a *app) printHostLogs(ctx context.Context, readers []*client.LogReader, omitted int) error {
	logs := model.Logs{Meta: model.Meta{APIVersion: "forgeyard.dev/v1", Kind: "Logs"}, Hosts: []model.HostLog{}, Omitted: omitted}
	for _, r := range readers {
		var all model.HostLog
		for more := true; more; {
			page, err := r.Next(ctx)
			if err != nil {
				return err
			}
			page.Text, page.Note = all.Text+page.Text, cmp.Or(page.Note, all.Note)
			all, more = page, page.More
		}
		logs.Hosts = append(logs.Hosts, plainHostLog(all))
	}
	return a.Print(shell.Result{Doc: logs})
}

// follow streams new log pages from all hosts to show(), until ctx is done or show() fails. It includes hosts that join later.
func (p *logPrinter) follow(
	ctx context.Context, api *client.Client, search client.LogSearch, readers []*client.LogReader, show func(model.HostLog) error,
) error {
	var following sync.WaitGroup
	defer following.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	var followed []string
	isNew := func(host string) bool { return !slices.Contains(followed, host) && cmp.Or(search.Host, host) == host }
	err := envops.Repeat(ctx, func() (_ bool, err error) {
		for _, r := range readers {
			if slices.Contains(followed, r.Host) {
				continue
			}
			followed = append(followed, r.Host)
			r.Stream(ctx, true)
			following.Go(func() {
				defer stop()
				followHost(ctx, r, func(h model.HostLog) error {
					p.mu.Lock()
					defer p.mu.Unlock()
					return errors.Join(show(h), p.out.Flush())
				})
			})
		}
		if err = backoff.Sleep(ctx, hostsEvery); err == nil {
			api.AwaitLogHost(ctx, search.Environment, isNew)
			readers, _, err = api.LogReaders(ctx, search)
		}
		return false, err
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// followHost follows one host's log. If the host becomes unreachable, it reports that once, and resumes at the same
// position when the host is back. It returns when the function show fails.
func followHost(ctx context.Context, r *client.LogReader, show func(model.HostLog) error) {
	for trouble := r.Trouble(); ctx.Err() == nil; {
		h, err := r.Next(ctx)
		if err == nil { // An error would mean that the whole fleet is unreachable, and not only this host.
			if (h.Text != "" || h.Note != "" || h.Error != "" && h.Error != trouble) && show(h) != nil {
				return
			}
			trouble = h.Error
		}
		if !r.IsStreaming() && !h.More && len(h.Text) < 32<<10 {
			_ = backoff.Sleep(ctx, followEvery) // The error is ignored, because the loop's condition checks ctx.
		}
	}
}
