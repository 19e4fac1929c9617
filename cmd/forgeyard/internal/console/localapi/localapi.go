// Package localapi calls a daemon's own API in process. The context of a call names the caller, whose permissions apply.
package localapi

import (
	"archive/tar"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"

	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// inProcess is an http.RoundTripper that calls the API's handler directly. Each request's context carries the caller's identity.
type inProcess struct{ api http.Handler }

// NewClient returns a client that buffers each response. Use Copy for large ones.
func NewClient(api http.Handler) *client.Client {
	// The error is ignored, because this fails only if no endpoint is given.
	c, _ := client.NewWithTransport([]string{"http://localhost"}, inProcess{api})
	return c
}

func (t inProcess) RoundTrip(r *http.Request) (*http.Response, error) {
	out := &answer{header: http.Header{}, status: http.StatusOK}
	t.api.ServeHTTP(out, r.Clone(r.Context()))
	return &http.Response{StatusCode: out.status, Header: out.header, Body: io.NopCloser(&out.body), Request: r}, nil
}

// answer is an http.ResponseWriter that buffers the API's response.
type answer struct {
	header http.Header
	status int
	body   bytes.Buffer
}

func (a *answer) Header() http.Header         { return a.header }
func (a *answer) WriteHeader(status int)      { a.status = status }
func (a *answer) Write(p []byte) (int, error) { return a.body.Write(p) }
func (a *answer) Flush()                      {}

var errCut = errors.New("the artifact store's answer was cut short")

// streamed is an http.ResponseWriter that forwards the body of a successful response, and buffers that of an error.
type streamed struct {
	answer
	to  io.Writer
	err error // err is the error from writing to the destination.
}

func (s *streamed) Write(p []byte) (n int, err error) {
	if s.status != http.StatusOK {
		return s.answer.Write(p)
	}
	if s.err == nil {
		n, s.err = s.to.Write(p)
	}
	return n, s.err
}

// Copy sends a GET request for path to the API handler, and streams the response to w. The request has
// the identity of the caller in ctx. If a write to w fails, Copy stops and returns that error.
func Copy(ctx context.Context, api http.Handler, path string, w io.Writer) (err error) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://localhost"+path, http.NoBody)
	if err != nil {
		return err
	}
	out := &streamed{answer: answer{header: http.Header{}, status: http.StatusOK}, to: w}
	defer func() {
		switch cause := recover(); {
		case cause != nil && cause != http.ErrAbortHandler: // A handler aborts its response with ErrAbortHandler.
			panic(cause)
		case out.err != nil:
			err = out.err
		case cause != nil:
			err = errors.Join(errCut, ctx.Err())
		}
	}()
	api.ServeHTTP(out, r)
	if out.status == http.StatusOK {
		return nil
	}
	var refusal struct{ Error access.Problem }
	if json.NewDecoder(&out.body).Decode(&refusal) != nil {
		return access.ErrNotFound
	}
	return &client.Error{Status: out.status, Problem: refusal.Error}
}

// maxWindow bounds the memory that unpacking one output takes, in bytes.
const maxWindow = 64 << 20

// EachFile calls a function for each regular file in a job's output archive. It reads the archive to its end, because only
// there does the API verify the digest.
func EachFile(ctx context.Context, api http.Handler, route string, each func(*tar.Header, io.Reader) error) error {
	stored, to := io.Pipe()
	copying := tasks.Children{Abort: func(err error) { to.CloseWithError(err) }}
	copying.Go(func() { to.CloseWithError(Copy(ctx, api, route, to)) })
	defer copying.Wait()
	defer stored.Close()
	unpacked, err := zstd.NewReader(stored, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return err
	}
	defer unpacked.Close()
	for archive := tar.NewReader(unpacked); ; {
		h, err := archive.Next()
		if err == io.EOF {
			_, err = io.Copy(io.Discard, unpacked)
			return err
		}
		if err == nil && h.Typeflag == tar.TypeReg {
			err = each(h, archive)
		}
		if err != nil {
			return err
		}
	}
}
