// This file holds the first stage of an environment's handler chain, which writes a request log line for each request.

package proxy

import (
	"encoding/hex"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/edge"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/journal"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const requestIDHeader = "X-Request-Id"

func logRequests(host *edge.Host, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if x := exchange.Of(w); x.Route.Version != "" && x.Route.Settings.LogsRequests() {
			defer record(x, req, host.Trust(), identify(req)) // Record it even if the response is aborted, which net/http does with a panic.
		}
		next.ServeHTTP(w, req)
	})
}

// identify returns the request's id. If the request has none, identify adds one as a header, so that the process can log it.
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

// record writes the request's log line as the JSON of a model.Request. It does not use encoding/json, which would cost ten times as much.
func record(x *exchange.Exchange, req *http.Request, trust *edge.Trust, id string) {
	var buffer [512]byte
	now := time.Now()
	line := append(now.UTC().AppendFormat(append(buffer[:0], `{"time":"`...), model.LogTime), '"')
	line = appendText(append(line, `,"host":`...), req.Host, 256)
	line = appendText(append(line, `,"method":`...), req.Method, 32)
	line = appendText(append(line, `,"path":`...), journal.PathOf(req), 2048)
	line = strconv.AppendInt(append(line, `,"status":`...), int64(x.Status()), 10)
	line = strconv.AppendInt(append(line, `,"bytes":`...), x.Written(), 10)
	line = strconv.AppendFloat(append(line, `,"duration_ms":`...), float64(now.Sub(x.Began).Microseconds())/1000, 'f', -1, 64)
	line = appendText(append(line, `,"client":`...), trust.ClientOf(req), 64)
	line = appendText(append(line, `,"version":`...), x.Route.Version, 256)
	line = appendText(append(line, `,"id":`...), id, 128)
	x.Journal.AddRequest(append(line, "}\n"...))
}

// appendText appends a JSON string.
func appendText(to []byte, text string, limit int) []byte {
	return append(journal.AppendSafe(append(to, '"'), text, limit), '"')
}
