// This file runs and retries the transfers of one lease.

package transfer

import (
	"context"
	"crypto/sha256"
	"errors"
	"io"
	"log/slog"
	"os"
	"time"

	"github.com/opencontainers/go-digest"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
)

// maxStall is the upper limit for the stall timeout, which grows when a transfer stalls repeatedly.
const maxStall = 8 * time.Minute

// Client makes the transfers of one lease. Each method retries until it succeeds, fails permanently, ctx is done or Timeout
// passes. In the last two cases it returns a TemporaryError. It is safe for concurrent use.
type Client struct {
	Streams *Streams
	Lease   string
	Timeout time.Duration
	SetNote func(string) // sets the note in the lease's heartbeats that says what the attempt is waiting for
	Logger  *slog.Logger
}

// WithTimeout returns a context in which several transfers share one Timeout.
func (c Client) WithTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, c.Timeout, errors.New("the time limit for transferring the job's inputs and outputs has passed"))
}

// exchange is a function that sends or receives a transfer's data, once the daemon has accepted the request.
type exchange func(ctx context.Context, stream Stream, stall time.Duration) error

func (c Client) retry(ctx context.Context, note string, request wire.Transfer, f exchange) error {
	ctx, cancel := c.WithTimeout(ctx)
	defer cancel()
	c.SetNote(note)
	defer c.SetNote("")
	var last error
	var holder wire.Uplink // the daemon that has the first part of an interrupted upload
	pause, stall := Backoff(), StallTimeout
	for {
		stream, err := c.Streams.openAt(ctx, holder, request, stall)
		if err == nil {
			err = f(ctx, stream, stall)
			stream.Close()
		}
		switch {
		case err == nil || IsFinal(err):
			return err
		case ctx.Err() != nil && last != nil:
			return &TemporaryError{last}
		case ctx.Err() != nil:
			return &TemporaryError{err}
		case errors.Is(err, errStalled):
			stall = min(4*stall, maxStall) // Lengthen the timeout, or a transfer to a store that is always slow would never finish.
		}
		last = err
		holder = nil
		if isResumableUpload(request) && connectionBroke(err) {
			holder = stream.daemon
		}
		c.SetNote(note + ": " + err.Error())
		c.Logger.Debug(note, "lease", c.Lease, "err", err)
		_ = pause.Sleep(ctx) // The error is ignored, because the next try checks ctx.
	}
}

// Fetch downloads a job's source archive or one of its inputs to a file, and verifies it. The parameter name describes the download in messages.
func (c Client) Fetch(ctx context.Context, name string, d model.Digest, file string) error {
	request := wire.Transfer{Fetch: &wire.Fetch{Lease: c.Lease, Digest: d.String()}}
	hash := sha256.New()
	return c.retry(ctx, "waiting for "+name, request, func(ctx context.Context, stream Stream, stall time.Duration) error {
		flags := os.O_CREATE | os.O_WRONLY | os.O_APPEND
		if stream.Ready.Offset == 0 {
			flags |= os.O_TRUNC
			request.Fetch.Offset = 0
			hash.Reset()
		}
		f, err := os.OpenFile(file, flags, 0o600)
		if err != nil {
			return &finalError{err}
		}
		resuming := &resumingWriter{w: io.MultiWriter(f, hash), written: request.Fetch.Offset}
		err = resuming.download(ctx, stream, stall, request.Fetch)
		if err == nil && model.Digest(hash.Sum(nil)) != d {
			request.Fetch.Offset = 0 // Start over, because the corrupt bytes may have come from any earlier try.
			err = errDigest
		}
		return errors.Join(err, f.Close())
	})
}

// Store uploads a file as one of the job's declared outputs.
func (c Client) Store(ctx context.Context, output wire.Store, file string) error {
	output.Lease = c.Lease
	output.Resumable = output.Size > wire.MaxData
	return c.retry(ctx, "storing the output "+output.Name, wire.Transfer{Store: &output}, func(ctx context.Context, stream Stream, stall time.Duration) error {
		return upload(ctx, stream, stall, output, file)
	})
}

// Secrets fetches from the daemon the values of the secrets that the job has requested.
func (c Client) Secrets(ctx context.Context) (values map[string]string, err error) {
	request := wire.Transfer{Secrets: &wire.Secrets{Lease: c.Lease}}
	err = c.retry(ctx, "waiting for its secrets", request, func(ctx context.Context, stream Stream, stall time.Duration) (err error) {
		values, err = receiveSecrets(ctx, stream, stall)
		return err
	})
	return values, err
}

// Claim asks the daemon whether it already has an image blob that the job may use. If so, the job need not upload the blob.
func (c Client) Claim(ctx context.Context, d digest.Digest) (size int64, present bool, err error) {
	request := wire.Transfer{ClaimBlob: &wire.Fetch{Lease: c.Lease, Digest: d.String()}}
	err = c.retry(ctx, "asking for a layer", request, func(_ context.Context, stream Stream, _ time.Duration) error {
		size, present = stream.Ready.Size, !stream.Ready.Absent
		return nil
	})
	return size, present, err
}

// Put stores a file as a blob of an image.
func (c Client) Put(ctx context.Context, d digest.Digest, size int64, file string) error {
	blob := wire.Store{Lease: c.Lease, Size: size, Digest: d.String(), Resumable: size > wire.MaxData}
	return c.retry(ctx, "storing a layer", wire.Transfer{StoreBlob: &blob}, func(ctx context.Context, stream Stream, stall time.Duration) error {
		return upload(ctx, stream, stall, blob, file)
	})
}

// Get writes a blob of an image to w as it arrives. The bytes are verified only when Get has returned nil.
func (c Client) Get(ctx context.Context, d digest.Digest, w io.Writer) error {
	verifier := d.Verifier()
	resuming := &resumingWriter{w: io.MultiWriter(w, verifier)}
	request := wire.Transfer{FetchBlob: &wire.Fetch{Lease: c.Lease, Digest: d.String()}}
	err := c.retry(ctx, "waiting for a layer", request, func(ctx context.Context, stream Stream, stall time.Duration) error {
		return resuming.download(ctx, stream, stall, request.FetchBlob)
	})
	if err == nil && !verifier.Verified() {
		return errDigest
	}
	return err
}
