// This file writes the proxy's request records to an environment's logs. The writing happens outside the environment's event loop.

package keeper

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/front"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/process"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// recorder writes the proxy's records to the logs of one environment.
type recorder struct {
	environment      string
	proxy            *front.Front
	recorded         <-chan struct{}
	output, requests *output.Log
	masks            *process.Runner // knows the environment's secrets, and is used to mask them
}

func (r recorder) hide(text string) string { return r.masks.Hide(text) }

// start starts a goroutine that writes the proxy's records to the request logs. The returned function
// flushes the pending records and stops the goroutine.
func (r recorder) start() (stop func()) {
	stopping, stopped := make(chan struct{}), make(chan struct{})
	go func() { defer close(stopped); r.run(stopping) }()
	return func() { r.proxy.Flush(); close(stopping); <-stopped }
}

func (r recorder) run(stopping <-chan struct{}) {
	for last := false; !last; {
		select {
		case <-r.recorded:
		case <-stopping:
			last = true
		}
		for _, record := range r.proxy.TakeRecords(r.environment) {
			for _, note := range record.Notes {
				r.output.Note(output.Source(note.Version, "proxy"), r.hide(note.Text))
			}
			if len(record.Requests) == 0 {
				continue
			}
			if dropped := r.requests.Append(r.mask(record.Requests), bytes.Count(record.Requests, []byte("\n"))); dropped > 0 {
				r.output.Note(output.Source("", "proxy"), fmt.Sprintf("%d requests are missing in the request log, because the disk was full", dropped))
			}
		}
	}
}

// mask hides secrets in JSON request log lines. It masks the fields that come from the HTTP client one
// by one, because masking a whole line could break its JSON.
func (r recorder) mask(lines []byte) []byte {
	if !r.mayHaveSecret(lines) {
		return lines
	}
	var out bytes.Buffer
	for line := range bytes.Lines(lines) {
		var request model.Request
		if !r.mayHaveSecret(line) {
			out.Write(line)
		} else if json.Unmarshal(line, &request) == nil {
			request.Host, request.Path, request.ID = r.hide(request.Host), r.hideInPath(request.Path), r.hide(request.ID)
			masked := json.NewEncoder(&out)
			masked.SetEscapeHTML(false)
			_ = masked.Encode(request) // Encode cannot fail for strings and numbers
		}
	}
	return out.Bytes()
}

// mayHaveSecret reports whether lines contain a secret, or a URL or JSON escape sequence that could hide one.
func (r recorder) mayHaveSecret(lines []byte) bool {
	text := string(lines)
	return strings.ContainsAny(text, `%\`) || r.hide(text) != text
}

// hideInPath masks secrets in a URL path. It also finds percent-encoded ones, such as a base64 token that contains a slash.
func (r recorder) hideInPath(path string) string {
	path = r.hide(path)
	decoded, err := url.PathUnescape(path)
	if masked := r.hide(decoded); err == nil && masked != decoded {
		return strings.ReplaceAll((&url.URL{Path: masked}).EscapedPath(), "%2A", "*")
	}
	return path
}
