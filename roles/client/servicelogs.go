// This file reads the logs of a service's hosts page by page, and merges them by time.

package client

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// serviceLogQuiet is how long the stream of a log may be silent. A daemon sends an empty page more often.
const serviceLogQuiet = 20 * time.Second

// LogSearch selects lines of an environment's logs.
type LogSearch struct {
	Environment string
	Host        string // the name of one host; "" means all hosts
	Query       service.LogQuery
	Lines       int // the number of most recent lines from each host; 0 means all
}

// LogReader reads a service's log from one host, page by page. Once a page has More set to false, later pages contain newly written lines.
type LogReader struct {
	Host string

	client  *Client
	search  LogSearch
	after   string
	trouble string

	// open starts a stream of pages. It is nil unless Stream was called. The pointer keeps the type comparable.
	open  *func() <-chan service.HostLog
	pages <-chan service.HostLog // nil while no stream is open
}

// LogReaders returns a log reader for each host that has run the environment. If the daemon limits the list, `omitted`
// counts the rest. To read the log of such a host, name it in s.Host.
func (c *Client) LogReaders(ctx context.Context, s LogSearch) (readers []*LogReader, omitted int, err error) {
	logs, err := c.SearchServiceLog(ctx, s.Environment, "", s.Query, 1, "")
	for _, h := range logs.Hosts {
		if s.Host == "" || s.Host == h.Host {
			readers = append(readers, &LogReader{Host: h.Host, client: c, search: s})
		}
	}
	if s.Host == "" {
		return readers, logs.Omitted, err
	}
	// The requested host is not in the daemon's list, which may have been truncated. Query the host
	// directly. If its name is wrong, the daemon's error explains why.
	if err == nil && readers == nil {
		if _, err = c.ServiceLogs(ctx, s.Environment, s.Host, 1); err == nil {
			readers = []*LogReader{{Host: s.Host, client: c, search: s}}
		}
	}
	return readers, 0, err
}

// Trouble returns the error that was reported with the last page of the host's log, or "".
func (r *LogReader) Trouble() string { return r.trouble }

// Stream makes the reader take its pages from one response, which is much cheaper for a long or a followed log. That
// response is read until ctx is done. With follow, Next waits for new lines, and may return an empty page.
func (r *LogReader) Stream(ctx context.Context, follow bool) {
	open := func() <-chan service.HostLog {
		pages, in := make(chan service.HostLog), logParameters(r.Host, r.search.Query, r.search.Lines, r.after)
		in.Set("follow", strconv.FormatBool(follow))
		go func() {
			defer close(pages)
			r.client.streamLog(ctx, r.search.Environment, in, func(page service.HostLog) bool {
				select {
				case pages <- page:
					return true
				case <-ctx.Done():
					return false
				}
			})
		}()
		return pages
	}
	r.open = &open
}

// IsStreaming reports whether the last page has come from a stream. Otherwise a follower must pause between its calls.
func (r *LogReader) IsStreaming() bool { return r.pages != nil && r.trouble == "" }

// Next returns the next page. After a page with an Error it resumes where it stopped.
func (r *LogReader) Next(ctx context.Context) (service.HostLog, error) {
	if r.open != nil && r.pages == nil {
		r.pages = (*r.open)()
	}
	if r.pages != nil {
		select {
		case page, ok := <-r.pages:
			if ok {
				return r.accept(page), nil
			}
			r.pages = nil // An ordinary request finds another daemon, or says what is wrong.
		case <-ctx.Done():
			return service.HostLog{Host: r.Host}, ctx.Err()
		}
	}
	s := r.search
	logs, err := r.client.SearchServiceLog(ctx, s.Environment, r.Host, s.Query, s.Lines, r.after)
	if err != nil || len(logs.Hosts) != 1 {
		return service.HostLog{Host: r.Host}, err
	}
	return r.accept(logs.Hosts[0]), nil
}

func (r *LogReader) accept(page service.HostLog) service.HostLog {
	if page.Error == "" {
		r.after = page.Next
	}
	r.trouble = page.Error
	return page
}

// AwaitLogHost waits until an environment has a log on a host for which isNew returns true. It also returns if the
// daemon cannot tell, so the caller must then ask LogReaders.
func (c *Client) AwaitLogHost(ctx context.Context, environment string, isNew func(host string) bool) {
	c.streamLog(ctx, environment, query("follow", "true"), func(page service.HostLog) bool {
		return page.Host == "" || !isNew(page.Host)
	})
}

// streamLog passes the pages of one response to use, until that returns false or the response ends for any reason.
func (c *Client) streamLog(ctx context.Context, environment string, in url.Values, use func(service.HostLog) bool) {
	stream := Stream{
		Quiet: serviceLogQuiet,
		Request: func() (string, url.Values, http.Header) {
			return below("environments", environment) + "/logs/stream", in, nil
		},
		Read: func(_ *http.Response, body io.Reader) error {
			for pages := bufio.NewReaderSize(body, 64<<10); ; {
				if page, err := service.ReadLogPage(pages); err != nil || !use(page) {
					return err
				}
			}
		},
	}
	_, _ = stream.once(ctx, c.from()[0]) // The callers' next request reports the cause.
}

func logParameters(host string, q service.LogQuery, lines int, after string) url.Values {
	in := query("host", host, "lines", strconv.Itoa(lines), "after", after, "grep", q.Grep, "process", q.Process)
	for name, at := range map[string]time.Time{"since": q.Since, "until": q.Until} {
		if !at.IsZero() {
			in.Set(name, at.Format(time.RFC3339Nano))
		}
	}
	if q.Requests {
		in.Set("requests", "true")
	}
	return in
}

// MergeLogs merges the readers' lines by time, and calls `each` for every line, oldest first. It holds
// one page per host in memory. It calls `trouble` for every page that has an Error or a Note.
func MergeLogs(ctx context.Context, readers []*LogReader, trouble func(service.HostLog), each func(service.LogLine) error) error {
	hosts := make([]mergedHost, len(readers))
	failures := make([]error, len(readers))
	var searching sync.WaitGroup
	atOnce := make(chan struct{}, 16)
	for i, r := range readers { // fetch the first pages concurrently, because each may need a search of the whole log
		hosts[i] = mergedHost{reader: r, rest: service.HostLog{More: true}}
		searching.Go(func() {
			atOnce <- struct{}{}
			defer func() { <-atOnce }()
			failures[i] = hosts[i].advance(ctx)
		})
	}
	searching.Wait()
	for err := errors.Join(failures...); ; {
		if err != nil {
			return err
		}
		var oldest *mergedHost
		for i := range hosts {
			h := &hosts[i]
			for _, page := range h.troubles {
				trouble(page)
			}
			h.troubles = nil
			if h.hasNext && (oldest == nil || h.next.Time < oldest.next.Time) {
				oldest = h
			}
		}
		if oldest == nil {
			return nil
		}
		if err = each(oldest.next); err == nil {
			err = oldest.advance(ctx)
		}
	}
}

type mergedHost struct {
	reader   *LogReader
	next     service.LogLine
	hasNext  bool
	rest     service.HostLog // the lines of the present page that follow next
	troubles []service.HostLog
}

// advance moves on to the host's next line. It fetches pages until it has one, or there are no more pages.
func (h *mergedHost) advance(ctx context.Context) (err error) {
	for h.hasNext = false; h.rest.Text == "" && h.rest.More; {
		if h.rest, err = h.reader.Next(ctx); err != nil {
			return err
		}
		if h.rest.Error != "" || h.rest.Note != "" {
			h.troubles = append(h.troubles, h.rest)
		}
	}
	if h.hasNext = h.rest.Text != ""; h.hasNext {
		h.next = h.rest.CutLine()
	}
	return nil
}
