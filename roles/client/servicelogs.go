// This file reads the logs of a service's hosts page by page, and merges them by time.

package client

import (
	"context"
	"errors"
	"sync"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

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

// Next returns the next page. After a page with an Error it resumes where it stopped.
func (r *LogReader) Next(ctx context.Context) (service.HostLog, error) {
	s := r.search
	logs, err := r.client.SearchServiceLog(ctx, s.Environment, r.Host, s.Query, s.Lines, r.after)
	if err != nil || len(logs.Hosts) != 1 {
		return service.HostLog{Host: r.Host}, err
	}
	page := logs.Hosts[0]
	if page.Error == "" {
		r.after = page.Next
	}
	r.trouble = page.Error
	return page, nil
}

// MergeLogs merges the readers' lines by time, and calls `each` for every line, oldest first. It holds
// one page per host in memory. It calls `trouble` for every page that has an Error or a Note.
func MergeLogs(ctx context.Context, readers []*LogReader, trouble func(service.HostLog), each func(service.LogLine) error) error {
	hosts := make([]mergedHost, len(readers))
	failures := make([]error, len(readers))
	var searching sync.WaitGroup
	atOnce := make(chan struct{}, 16)
	for i, r := range readers { // fetch the first pages concurrently, because each may need a search of the whole log
		hosts[i] = mergedHost{reader: r, more: true}
		searching.Go(func() {
			atOnce <- struct{}{}
			defer func() { <-atOnce }()
			failures[i] = hosts[i].fill(ctx)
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
			if len(h.lines) > 0 && (oldest == nil || h.lines[0].Time < oldest.lines[0].Time) {
				oldest = h
			}
		}
		if oldest == nil {
			return nil
		}
		if err = each(oldest.lines[0]); err == nil {
			oldest.lines = oldest.lines[1:]
			err = oldest.fill(ctx)
		}
	}
}

type mergedHost struct {
	reader   *LogReader
	lines    []service.LogLine
	more     bool
	troubles []service.HostLog
}

// fill fetches pages of the host's log until it has at least one line, or there are no more pages.
func (h *mergedHost) fill(ctx context.Context) error {
	for len(h.lines) == 0 && h.more {
		page, err := h.reader.Next(ctx)
		if err != nil {
			return err
		}
		h.lines, h.more = page.Lines(), page.More
		if page.Error != "" || page.Note != "" {
			h.troubles = append(h.troubles, page)
		}
	}
	return nil
}
