// This file streams the pages of a host's log in one response, and follows that log without reading the database.

package api

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"time"

	"github.com/klauspost/compress/s2"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

const (
	// followRest is the pause after the end of a followed log, so that a busy one does not send a page for each line.
	followRest = 250 * time.Millisecond
	// hostsRest is the least time between two reads of an environment's hosts for one stream.
	hostsRest = 3 * time.Second
	// maxNote limits a host's note about missing lines, in bytes.
	maxNote = 500
)

func (a API) logStreamRoute(environment string) access.Route {
	return access.Route{
		Method: http.MethodGet, Pattern: environment + "/logs/stream", Permission: access.EnvRead, Stream: true,
		Handler: access.HandlerFunc(a.streamLog),
		Doc: &access.Doc{
			Summary: "All pages of a search; each is a HostLog as a line of JSON, " +
				"whose field size counts the bytes of text that follow it",
			Response: access.Content{Media: "application/octet-stream"},
			Parameters: append([]access.Parameter{
				access.Query[string]("host", "The host. Without it, each page only names one, a new one too."),
				access.Query[int]("lines", "How many of the last lines to return; 0 means all."),
				access.Query[string]("after", "The field next of the last page that was read."),
				access.Query[bool]("follow", "Go on with new lines. An empty page comes at least every 15 seconds."),
			}, logQueryParameters()...),
		},
	}
}

// logStream is one response. Its methods report whether it can go on.
type logStream struct {
	API
	out         http.ResponseWriter
	environment string
	follows     bool
	host        model.Host
	request     wire.LogRequest
	last        model.HostLog
}

func (a API) streamLog(w http.ResponseWriter, r *http.Request) error {
	query, lines, err := logQuery(r, true)
	if err != nil {
		return err
	}
	in := r.URL.Query()
	s := logStream{API: a, out: w, environment: nameOf(r), follows: in.Get("follow") == "true"}
	if in.Get("host") == "" {
		return s.sendHosts(r.Context())
	}
	hosts, err := a.logHosts(r.Context(), s.environment, in.Get("host"))
	if err != nil {
		return err
	}
	s.host = hosts[0]
	s.request = wire.LogRequest{Query: query, Lines: lines, After: store.Text(in.Get("after"), maxCursor)}
	for s.catchUp(r.Context()) && s.follows && s.awaitLines(r.Context()) {
	}
	return nil
}

func (s *logStream) send(page model.HostLog) bool {
	s.out.Header().Set("Content-Type", "application/octet-stream")
	page.Paged = true
	s.last, s.request.After = page, page.Next
	_, err := page.WriteTo(s.out)
	return err == nil && http.NewResponseController(s.out).Flush() == nil && page.Error == ""
}

// catchUp sends the pages up to the end of the log. Most searches have only one, and need no transfer.
func (s *logStream) catchUp(ctx context.Context) bool {
	for transfers := true; ; {
		asking, cancel := context.WithTimeout(ctx, logTimeout)
		page := s.ReadLog(asking, s.host, s.environment, s.request.Query, s.request.Lines, s.request.After)
		cancel()
		if ctx.Err() != nil || !s.send(page) {
			return false
		}
		if page.More && transfers {
			var goesOn bool
			if transfers, goesOn = s.relayPages(ctx); !goesOn {
				return false
			}
		}
		if !s.last.More {
			return true
		}
	}
}

// relayPages sends the pages of one transfer, which may break off at any time.
func (s *logStream) relayPages(ctx context.Context) (gotAny, goesOn bool) {
	ctx, cancel := context.WithTimeout(ctx, wire.TransferTimeout)
	defer cancel()
	goesOn = true
	t := wire.Transfer{Environment: s.environment, Log: new(s.request.Encode(s.environment))}
	err := s.Transfer(ctx, s.host, t, func(keeper io.ReadWriter) error {
		for in := bufio.NewReaderSize(s2.NewReader(keeper), 64<<10); goesOn && s.last.More; gotAny = true {
			page, err := model.ReadLogPage(in)
			if err != nil {
				return err
			}
			goesOn = s.send(model.HostLog{
				Host: s.host.Name, Text: page.Text, More: page.More,
				Next: store.Text(page.Next, maxCursor), Note: store.Text(page.Note, maxNote),
			})
		}
		return nil
	})
	if err != nil {
		s.Logger.Debug("the transfer of a log was interrupted", "host", s.host.Name, "err", err)
	}
	return gotAny, goesOn
}

// awaitLines returns once the log may have grown. Its empty pages show the client that the stream is alive.
func (s *logStream) awaitLines(ctx context.Context) bool {
	for backoff.Sleep(ctx, followRest) == nil {
		if s.AwaitLog(ctx, s.host, s.environment, s.request.Query.Requests, s.request.After) {
			return true
		}
		if !s.send(model.HostLog{Host: s.host.Name, Next: s.request.After}) {
			break
		}
	}
	return false
}

// sendHosts sends a page for each host. It reads them again only after some host has reported a change.
func (s *logStream) sendHosts(ctx context.Context) error {
	reported, unsubscribe := s.Reports.Subscribe()
	defer unsubscribe()
	hosts, err := s.logHosts(ctx, s.environment, "")
	if err != nil {
		return err
	}
	for err == nil && s.send(model.HostLog{}) {
		for _, h := range hosts {
			s.send(model.HostLog{Host: h.Name, More: true})
		}
		if hosts = nil; !s.follows || backoff.Sleep(ctx, hostsRest) != nil {
			break
		}
		select {
		case <-reported:
			hosts, err = s.logHosts(ctx, s.environment, "")
		case <-time.After(wire.LogWait):
		case <-ctx.Done():
			return nil
		}
	}
	return nil // The response has begun, and the client's next request gets the error.
}
