// What the proxy records: a line for each request, and the cause of each answer that it makes itself.
// Both wait in memory for the keeper, and are dropped if it does not keep up, so recording never blocks a request.

package proxy

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// maxWaiting bounds the lines of one environment that wait, in bytes.
	maxWaiting = 4 << 20
	// maxRecordBytes is how many bytes of lines one Record has, so that it fits into a packet for the keeper.
	maxRecordBytes = 64 << 10
	// notesPerWindow causes are recorded in each noteWindow. The others are counted.
	notesPerWindow, noteWindow = 10, 10 * time.Second
	requestIDHeader            = "X-Request-Id"
)

// Record is a part of what the proxy has recorded for one environment.
type Record struct {
	Requests []byte `json:"requests,omitempty"` // whole lines, each a model.Request
	Notes    []Note `json:"notes,omitempty"`
}

// Note is a line for the environment's output.
type Note struct {
	Version string `json:"version"`
	Text    string `json:"text"`
}

type journal struct {
	ready chan struct{}

	mu      sync.Mutex
	waiting Record
	dropped int       // requests
	window  time.Time // when it began
	noted   int       // causes in the window, recorded or not
}

func (j *journal) add(r Record) {
	j.mu.Lock()
	if len(j.waiting.Requests) < maxWaiting {
		j.waiting.Requests = append(j.waiting.Requests, r.Requests...)
	} else {
		j.dropped += bytes.Count(r.Requests, []byte("\n"))
	}
	if len(j.waiting.Notes) < 4*notesPerWindow {
		j.waiting.Notes = append(j.waiting.Notes, r.Notes...)
	}
	j.mu.Unlock()
	select {
	case j.ready <- struct{}{}:
	default:
	}
}

// note records a cause, unless there have been too many.
func (j *journal) note(version, text string) {
	j.mu.Lock()
	if time.Since(j.window) >= noteWindow {
		j.window, j.noted = time.Now(), 0
	}
	j.noted++
	noted := j.noted
	j.mu.Unlock()
	if noted == notesPerWindow+1 {
		text = fmt.Sprintf("more answers of the proxy follow; only %d are shown in %s, and env logs --requests has all of them", notesPerWindow, noteWindow)
	}
	if noted <= notesPerWindow+1 {
		j.add(Record{Notes: []Note{{version, text}}})
	}
}

// Recorded has a value when TakeRecords may have something to return.
func (r *Router) Recorded() <-chan struct{} { return r.journal.ready }

// TakeRecords returns what waits.
func (r *Router) TakeRecords() (records []Record) {
	j := &r.journal
	j.mu.Lock()
	all, dropped := j.waiting, j.dropped
	j.waiting, j.dropped = Record{Requests: make([]byte, 0, min(len(all.Requests), maxRecordBytes))}, 0
	j.mu.Unlock()
	if dropped > 0 {
		text := fmt.Sprintf("%d requests are missing in the request log, because it could not be written fast enough", dropped)
		all.Notes = append(all.Notes, Note{r.route.Load().Version, text})
	}
	for _, note := range all.Notes {
		records = append(records, Record{Notes: []Note{note}})
	}
	for rest := all.Requests; len(rest) > 0; {
		n := bytes.LastIndexByte(rest[:min(len(rest), maxRecordBytes)], '\n') + 1
		records, rest = append(records, Record{Requests: rest[:n]}), rest[n:]
	}
	return records
}

// identify returns the request's id, and gives it one for the process to log if it has none.
func identify(req *http.Request) string {
	if ids := req.Header[requestIDHeader]; len(ids) > 0 {
		return ids[0]
	}
	var random [12]byte
	for i := range random {
		random[i] = byte(rand.Uint32())
	}
	id := hex.EncodeToString(random[:])
	req.Header[requestIDHeader] = []string{id}
	return id
}

// clientOf returns the last address on the request's way that is not a trusted balancer's. Forged headers have been dropped.
func (t *Trust) clientOf(req *http.Request) string {
	client, _, _ := net.SplitHostPort(req.RemoteAddr)
	for hops := strings.Join(req.Header["X-Forwarded-For"], ","); hops != ""; {
		i := strings.LastIndexByte(hops, ',')
		client, hops = strings.TrimSpace(hops[i+1:]), hops[:max(i, 0)]
		if address, err := netip.ParseAddr(client); err != nil || !t.covers(address) {
			break
		}
	}
	return client
}

// pathOf returns the request's path as it was sent. The query is left out, because it often has tokens.
func pathOf(req *http.Request) string {
	path, _, _ := strings.Cut(req.RequestURI, "?")
	if !strings.HasPrefix(path, "/") {
		return req.URL.EscapedPath() // the request names a whole URL, which may have a password
	}
	return path
}

// record writes a model.Request by hand, which costs a tenth of what encoding/json does.
func (r *Router) record(a *answer, req *http.Request, id string) {
	var buffer [512]byte
	now := time.Now()
	line := append(now.UTC().AppendFormat(append(buffer[:0], `{"time":"`...), model.LogTime), '"')
	line = appendText(append(line, `,"host":`...), req.Host, 256)
	line = appendText(append(line, `,"method":`...), req.Method, 32)
	line = appendText(append(line, `,"path":`...), pathOf(req), 2048)
	line = strconv.AppendInt(append(line, `,"status":`...), int64(a.status), 10)
	line = strconv.AppendInt(append(line, `,"bytes":`...), a.written, 10)
	line = strconv.AppendFloat(append(line, `,"duration_ms":`...), float64(now.Sub(a.began).Microseconds())/1000, 'f', -1, 64)
	line = appendText(append(line, `,"client":`...), r.trust.Load().clientOf(req), 64)
	line = appendText(append(line, `,"version":`...), a.route.Version, 256)
	line = appendText(append(line, `,"id":`...), id, 128)
	r.journal.add(Record{Requests: append(line, "}\n"...)})
	r.hub.markUsed()
}

// appendText appends a JSON string.
func appendText(to []byte, text string, limit int) []byte {
	return append(appendSafe(append(to, '"'), text, limit), '"')
}

// appendSafe appends up to limit bytes of a text. It writes a quote, a backslash and every byte that is not printable ASCII
// as a URL does, so a visitor can put nothing into a log that a terminal or a parser would act on.
func appendSafe(to []byte, text string, limit int) []byte {
	const digits = "0123456789ABCDEF"
	for i := range min(len(text), limit) {
		if c := text[i]; c < ' ' || c > '~' || c == '"' || c == '\\' {
			to = append(to, '%', digits[c>>4], digits[c&15])
		} else {
			to = append(to, c)
		}
	}
	return to
}
