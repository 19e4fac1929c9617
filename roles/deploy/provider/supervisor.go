// This file implements a client and a server for calling a Provider over a Unix socket. The server
// runs in the process that supervises the daemons, such as `forgeyard dev`.

package provider

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
)

const (
	verbStage   = "stage"
	verbReplace = "replace"
	verbObserve = "observe"
)

type supervisor struct{ socket string }

func (s supervisor) Stage(ctx context.Context, r Request) error {
	_, err := s.call(ctx, verbStage, r)
	return err
}

func (s supervisor) Replace(ctx context.Context, r Request) error {
	_, err := s.call(ctx, verbReplace, r)
	return err
}

func (s supervisor) Observe(ctx context.Context, r Request) (Observation, error) {
	return s.call(ctx, verbObserve, r)
}

func (s supervisor) call(ctx context.Context, verb string, r Request) (o Observation, err error) {
	body, err := json.Marshal(r)
	if err != nil {
		return o, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://supervisor/"+verb, bytes.NewReader(body))
	if err != nil {
		return o, err
	}
	transport := &http.Transport{DisableKeepAlives: true, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "unix", s.socket)
	}}
	answer, err := transport.RoundTrip(request)
	if err != nil {
		return o, fmt.Errorf("the %s request to the supervisor failed: %w", verb, err)
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(io.LimitReader(answer.Body, 4*maxOutput))
	if err != nil {
		return o, fmt.Errorf("the %s request to the supervisor failed: %w", verb, err)
	}
	if answer.StatusCode != http.StatusOK {
		return o, fmt.Errorf("the %s request to the supervisor failed: %s", verb, bytes.TrimSpace(text))
	}
	err = json.Unmarshal(text, &o)
	return o, err
}

// Handler serves a Provider to daemons whose deploy.provider is "unix://" and the path of the listener.
// It authenticates nobody: only the daemons' user may have access to the socket.
func Handler(p Provider) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("POST /{verb}", func(w http.ResponseWriter, request *http.Request) {
		var r Request
		var o Observation
		err := json.NewDecoder(io.LimitReader(request.Body, 1<<16)).Decode(&r)
		switch ctx, verb := request.Context(), request.PathValue("verb"); {
		case err != nil:
		case verb == verbStage:
			err = p.Stage(ctx, r)
		case verb == verbReplace:
			err = p.Replace(ctx, r)
		case verb == verbObserve:
			o, err = p.Observe(ctx, r)
		default:
			err = fmt.Errorf("unknown verb %.20q", verb)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
			return
		}
		_ = json.NewEncoder(w).Encode(o) // The error is ignored, because the write fails only if the client has disconnected.
	})
	return mux
}
