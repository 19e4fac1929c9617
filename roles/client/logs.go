// This file reads a run's logs, outputs and events.

package client

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	runner "github.com/forgeyard/forgeyard/roles/runner/model"
)

const (
	// DefaultPatience is how long reading a log or an output is retried while no daemon can serve it.
	DefaultPatience = time.Minute

	logQuiet      = 10 * time.Second // after this much silence, a followed log is requested from the next daemon
	downloadQuiet = 30 * time.Second
)

// Log identifies the log of one attempt, and records how far it was read.
type Log struct {
	Run, Job string
	Attempt  int   // 0 selects the newest attempt, and CopyLog then sets its number here
	Offset   int64 // the position from which to read; it advances as the log is read
	// Follow makes the read wait for the attempt to start, and then stream its log to the end. When the
	// read returns, the attempt's result may not have been recorded yet.
	Follow bool
	// Short is set by CopyLog when the attempt is over but its agent has not delivered all of the log.
	Short bool
}

// CopyLog writes a log to w. If a daemon fails, it resumes at the next one without losing or repeating a byte.
func (c *Client) CopyLog(ctx context.Context, w io.Writer, l *Log) error {
	read := func(resp *http.Response, r io.Reader) error { return l.read(w, resp, r) }
	return c.Follow(ctx, Stream{Request: l.request, Read: read, Quiet: logQuiet, Patience: DefaultPatience})
}

// ReadLog returns up to 16 MiB of what a log has now, in one request. It ignores l.Follow.
func (c *Client) ReadLog(ctx context.Context, l Log) (Text, error) {
	l.Follow = false
	path, q, _ := l.request()
	return get[Text](ctx, c, path, q)
}

func (l *Log) request() (string, url.Values, http.Header) {
	q := query("attempt", number(l.Attempt), "offset", strconv.FormatInt(l.Offset, 10))
	if l.Follow {
		q.Set("follow", "true")
	}
	return v1("runs", l.Run, "jobs", l.Job, "logs"), q, nil
}

func (l *Log) read(w io.Writer, resp *http.Response, r io.Reader) error {
	at := resp.Header.Get(runner.LogOffsetHeader)
	switch {
	case at == "": // A daemon that is shutting down sends an empty response.
		return Broken("the answer has no log")
	case at != strconv.FormatInt(l.Offset, 10):
		return fmt.Errorf("the log of %s was requested from byte %d, but starts at byte %.20s", l.Job, l.Offset, strings.Trim(strconv.Quote(at), `"`))
	}
	if l.Attempt == 0 { // Pin the attempt, so that after a reconnect the next daemon continues the same log even if a newer attempt exists.
		l.Attempt, _ = strconv.Atoi(resp.Header.Get(runner.LogAttemptHeader))
	}
	n, err := io.Copy(w, r)
	l.Offset += n
	l.Short = resp.Trailer.Get(runner.LogShortTrailer) != ""
	return err
}

// ReadOutput downloads a job's output, a zstd-compressed tar archive, and passes it to the callback "read". If the
// daemon fails midway, the reader returns an error, and the callback must return that error. The callback is then called
// again, with a reader that starts from the beginning. To verify the archive, get its digest from [Client.Outputs].
func (c *Client) ReadOutput(ctx context.Context, run, job, name string, read func(io.Reader) error) error {
	return c.Follow(ctx, Stream{
		Quiet: downloadQuiet, Patience: DefaultPatience, Restarts: true,
		Request: func() (string, url.Values, http.Header) {
			return v1("runs", run, "jobs", job, "artifacts", name), nil, nil
		},
		Read: func(_ *http.Response, r io.Reader) error { return read(r) },
	})
}

// FleetEvents returns a stream of future events, to pass to [Client.Events]. A non-empty subject
// limits the stream to events about that object and its children.
func FleetEvents(subject string, each func(Event) error) *Events {
	return &Events{Path: v1("events"), Subject: subject, Patience: DefaultPatience, Each: each}
}

// RunEvents returns the stream of a run's events from its beginning, for [Client.Events].
func RunEvents(run string, each func(Event) error) *Events {
	return &Events{Path: v1("runs", run, "events"), Patience: DefaultPatience, Each: each}
}

// EventData is the data of an event.
type EventData = clustermodel.EventData

// Decode reads the event's data.
func (e Event) Decode() (d EventData, err error) {
	err = json.Unmarshal(e.Data, &d)
	return d, err
}
