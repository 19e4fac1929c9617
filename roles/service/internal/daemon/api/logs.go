// This file serves the route of an environment's logs. The hosts keep them, and do the searching.

package api

import (
	"context"
	"math"
	"net/http"
	"slices"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// These are the limits of one request for logs.
const (
	maxLogHosts = 10
	maxCursor   = 64
	// logTimeout is how long to wait for a host's logs. It is shorter than the 3 s after which a client
	// tries another daemon, so that the client learns which host did not answer.
	logTimeout = 2500 * time.Millisecond
)

func (a API) logs(_ http.ResponseWriter, r *http.Request) (int, model.Logs, error) {
	logs, only := model.Logs{Meta: meta("Logs")}, r.URL.Query().Get("host")
	query, lines, err := logQuery(r, r.URL.Query().Get("paged") == "true")
	after := store.Text(r.URL.Query().Get("after"), maxCursor)
	if after != "" && only == "" {
		err = model.ErrInvalid.Because("after: each host has its own position in the log, so give the parameter `host` too")
	}
	if err != nil {
		return 0, logs, err
	}
	hosts, err := a.logHosts(r.Context(), nameOf(r), only)
	if err != nil {
		return 0, logs, err
	}
	// A paged query must name a host, because each host has its own log cursor. If it names none, return only the list of hosts.
	if query != nil && only == "" {
		logs.Hosts = make([]model.HostLog, len(hosts))
		for i, h := range hosts {
			logs.Hosts[i] = model.HostLog{Host: h.Name, Paged: true, More: true}
		}
		return http.StatusOK, logs, nil
	}
	logs.Omitted = max(0, len(hosts)-maxLogHosts)
	logs.Hosts = make([]model.HostLog, len(hosts)-logs.Omitted)
	ctx, cancel := context.WithTimeout(r.Context(), logTimeout)
	defer cancel()
	var asking tasks.Children
	for i := range logs.Hosts {
		asking.Go(func() { logs.Hosts[i] = a.ReadLog(ctx, hosts[i], nameOf(r), query, lines, after) })
	}
	asking.Wait()
	return http.StatusOK, logs, nil
}

// logHosts returns the hosts that have a log of an environment, or only the named one.
func (a API) logHosts(ctx context.Context, environment, only string) ([]model.Host, error) {
	p, err := a.find(ctx, environment)
	if err != nil {
		return nil, err
	}
	hosts := slices.DeleteFunc(p.Hosts, func(h model.Host) bool {
		report, reported := p.Reports[h.Name]
		return !reported || report.Left || only != "" && h.Name != only
	})
	if only != "" && len(hosts) == 0 {
		return nil, model.ErrNoHost.Because("no host named %.80s has run %s", only, p.Name)
	}
	return hosts, nil
}

func logsDoc() access.Doc {
	return access.Doc{Summary: "The last lines of a service's output, or a page of a search",
		Response: access.JSONOf[model.Logs](), Parameters: append([]access.Parameter{
			access.Query[string]("host", "Only this host."),
			access.Query[int]("lines",
				"How many of each host's last lines to return. Without paged: up to 2000, and as many as fit into 128 KiB. With paged, 0 means all."),
			access.Query[string]("after", "With host: the field next of the previous response, after which the lines continue."),
			access.Query[bool]("paged",
				"Answer in pages; repeat the request with after while more is set. Without host, only list the hosts. The parameters below need it."),
		}, logQueryParameters()...)}
}

func logQueryParameters() []access.Parameter {
	return []access.Parameter{
		access.Query[bool]("requests", "Read the request log, and not the output."),
		access.Query[string]("since", "Only lines from this time on, in RFC 3339."),
		access.Query[string]("until", "Only lines up to this time."),
		access.Query[string]("grep", "Only lines whose text matches this regular expression."),
		access.Query[string]("process", "Only the lines of this process or task."),
	}
}

// logQuery returns a nil query for a request that does not use pagination.
func logQuery(r *http.Request, paged bool) (query *model.LogQuery, lines int, err error) {
	in := r.URL.Query()
	q := model.LogQuery{Requests: in.Get("requests") == "true", Grep: in.Get("grep"), Process: in.Get("process")}
	for name, to := range map[string]*time.Time{"since": &q.Since, "until": &q.Until} {
		if text := in.Get(name); text != "" && to.UnmarshalText([]byte(text)) != nil {
			return nil, 0, model.ErrInvalid.Because("%s: %.40q is not a time like 2026-03-01T14:00:00Z", name, text)
		}
	}
	if err := q.Validate(); err != nil {
		return nil, 0, model.ErrInvalid.Because("%v", err)
	}
	if paged {
		lines, err = number(r, "lines", 100, math.MaxInt32)
		return &q, lines, err
	}
	if q != (model.LogQuery{}) {
		return nil, 0, model.ErrInvalid.Because("paged: a search requires pagination; add paged=true")
	}
	lines, err = number(r, "lines", 100, 2000)
	return nil, lines, err
}
