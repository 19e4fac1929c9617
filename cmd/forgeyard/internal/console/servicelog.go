// This file implements the page that shows and searches the logs of an environment's hosts.

package console

import (
	"cmp"
	"context"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/typedtime"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/transport/units"
)

const (
	serviceLogLines = 500
	serviceLineSize = 2000 // the maximum length of a displayed line, in characters
	// searchTimeout gives the hosts time to read their whole logs.
	searchTimeout = 30 * time.Second
)

type serviceLogPage struct {
	Environment string
	Hosts       []model.HostStatus
	Troubles    []model.HostLog // notices about absent hosts and about lines that are no longer kept
	Lines       []serviceLine
	Older       string // the end time for the link to the page with older lines, or "" if there are none
	Key         string // a key that changes whenever the shown lines change
	Still       bool
	Minute      *minuteRequests // set in place of Lines if the URL selects a minute of the chart
	Unknown     error           // set if the environment does not have the requested process
}

type serviceLine struct{ Time, Source, Text string }

func (v *visit) serviceLog() any {
	name := v.request.PathValue("project") + "/" + v.request.PathValue("name")
	v.title = "Log of the environment " + name
	e := readWith(v, v.console.api.Environment, name)
	page := serviceLogPage{Environment: e.Name, Hosts: e.Hosts}
	if minute := v.query("minute"); minute != "" && e.Name != "" {
		v.note(page.loadMinute(v, minute))
		return page
	}
	q := model.LogQuery{Requests: v.query("log") == "requests", Grep: v.query("grep"), Process: v.query("process")}
	var err error
	// Both "older" and "until" give the end of the time range. The "Older lines" link has its own
	// parameter, so that the paging position does not carry over into the next search.
	if q.Until, err = parseUntil(cmp.Or(v.query("older"), v.query("until"))); err != nil || page.Environment == "" {
		v.note(err)
		return page
	}
	// Do not auto-refresh a search, because it may read every log back to its beginning.
	v.still = q != model.LogQuery{Requests: q.Requests}
	page.Still = v.still
	ctx, cancel := context.WithTimeout(v.request.Context(), searchTimeout)
	defer cancel()
	var lines []model.LogLine
	readers, _, err := v.console.api.LogReaders(ctx, client.LogSearch{Environment: name, Host: v.query("host"), Query: q, Lines: serviceLogLines + 1})
	if err == nil {
		err = client.MergeLogs(ctx, readers, func(h model.HostLog) { page.Troubles = append(page.Troubles, h) }, func(l model.LogLine) error {
			if lines = append(lines, l); len(lines) > serviceLogLines {
				page.Older, lines = lines[0].Time, lines[1:]
			}
			return nil
		})
	}
	v.note(err)
	page.Unknown = e.CheckLogProcess(q.Process)
	key := fnv.New64a()
	for _, l := range lines {
		line := showServiceLine(l)
		page.Lines = append(page.Lines, line)
		fmt.Fprint(key, line)
	}
	page.Key = fmt.Sprint(key.Sum64())
	return page
}

// parseUntil parses the end time of a log search. The time zone defaults to UTC. A date without a time means the end of that day.
func parseUntil(text string) (time.Time, error) {
	if text = strings.TrimSpace(text); text == "" {
		return time.Time{}, nil
	}
	t, err := typedtime.Reader{Now: time.Now().UTC()}.Read(text)
	if err != nil {
		return time.Time{}, model.ErrInvalid.Because("until: %v", err)
	}
	return t.End(), nil
}

func showServiceLine(l model.LogLine) serviceLine {
	text := l.Text
	if r := l.Request; r != nil {
		text = fmt.Sprintf("%d %s %s%s %s %.1f ms %s %s", r.Status, r.Method, r.Host, r.Path, units.Bytes(r.Bytes), r.Millis, r.Client, r.ID)
	}
	return serviceLine{Time: l.Time, Source: joblog.Plain(l.Host + " " + l.Version + " " + l.Process), Text: clip(joblog.Plain(text), serviceLineSize)}
}
