// This file authorizes and serves the agents' downloads and uploads.

package gateway

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/internal/query"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/roles/store"
)

// These constants limit one agent's transfers at one daemon.
const (
	MaxTransfers        = 64      // concurrent streams, including those for logs
	MaxStored           = 4 << 30 // bytes of one artifact, as stored
	transferIdleTimeout = time.Minute
	transferDBTimeout   = 5 * time.Second
)

// These errors refuse a transfer.
var (
	// ErrTransferDenied (FY-RUN-005) means that the lease is inactive or another agent's, or that the blob is not one of its inputs.
	ErrTransferDenied = &access.Fault{Status: 403, Code: "FY-RUN-005", Message: "the lease does not allow this transfer"}
	// ErrTransferBusy (FY-RUN-006): the agent has too many transfers in progress.
	ErrTransferBusy = &access.Fault{Status: 429, Code: "FY-RUN-006", Message: "this agent has too many transfers in progress"}
)

// LogStore stores the logs of attempts. artifact.Logs implements it.
type LogStore interface {
	Append(ctx context.Context, at artifact.Place, raw []byte) (end int64, err error)
	Finish(ctx context.Context, at artifact.Place) error
	Read(ctx context.Context, lease string, from int64, fn func(start int64, raw []byte) error) (artifact.Tail, error)
}

// Blobs is the part of the artifact store that transfers and downloads use.
type Blobs interface {
	Put(ctx context.Context, r io.Reader, want artifact.Want) (artifact.Blob, error)
	Get(ctx context.Context, d artifactmodel.Digest) (io.ReadCloser, int64, error)
	Stat(ctx context.Context, d artifactmodel.Digest) (artifact.Blob, error)
	Now(ctx context.Context) (time.Time, error)
}

// TransfersConfig holds the dependencies of Transfers.
type TransfersConfig struct {
	Store   Database
	Blobs   Blobs
	Images  artifact.Kept // Images stores the blobs of images. If it is nil, they are refused.
	Logs    LogStore
	Logged  func() // called after bytes of a log were stored; must not block; may be nil
	Logger  *slog.Logger
	Secrets LeaseSecrets // Secrets may be nil, which refuses all requests for secrets.
}

// Transfers serves the agents' uploads and downloads. An agent can retry any of them on another daemon. While the
// artifact store is down, transfers fail with a retryable error, but the agents keep their connections and leases.
type Transfers struct {
	cfg      TransfersConfig
	metrics  *transferMetrics
	verified verifiedBlobs
	uploads  uploads
	mu       sync.Mutex
	active   map[string]int // streams by agent
}

// NewTransfers returns a Transfers.
func NewTransfers(cfg TransfersConfig) *Transfers {
	if cfg.Logged == nil {
		cfg.Logged = func() {}
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	return &Transfers{cfg: cfg, metrics: newTransferMetrics(), active: map[string]int{}}
}

// Collectors returns the transfer metrics.
func (t *Transfers) Collectors() []prometheus.Collector { return t.metrics.collectors() }

// ServeTransfer implements TransferServer.
func (t *Transfers) ServeTransfer(ctx context.Context, agent string, open wire.Transfer, s wire.TransferStream) error {
	kind, serve := t.server(open)
	if serve == nil {
		return &protocolError{what: "unknown kind of transfer"}
	}
	err := t.admitted(ctx, agent, kind, s, serve)
	result := "ok"
	switch refusal := refusalOf(err); {
	case err == nil:
	case refusal == nil:
		result = "broken" // The agent closed the stream or lost its connection.
	default:
		result = "refused"
		// Send the reason. The stream is closed even if that fails.
		ctx, done := context.WithTimeout(ctx, transferDBTimeout)
		err = errors.Join(err, s.Send(ctx, wire.Frame{Refused: refusal}))
		done()
	}
	t.metrics.total.WithLabelValues(kind, result).Inc()
	if err != nil {
		return fmt.Errorf("%s: %w", kind, err)
	}
	return nil
}

type serveFunc func(ctx context.Context, agent string, s wire.TransferStream) error

// admitted runs a transfer by calling `serve`. It returns an error instead if the agent has reached its limit of concurrent transfers.
func (t *Transfers) admitted(ctx context.Context, agent, kind string, s wire.TransferStream, serve serveFunc) error {
	if err := t.enter(agent); err != nil {
		return err
	}
	defer t.leave(agent)
	active := t.metrics.active.WithLabelValues(kind)
	active.Inc()
	defer active.Dec()
	return serve(ctx, agent, s)
}

func (t *Transfers) server(open wire.Transfer) (kind string, serve serveFunc) {
	switch {
	case open.Fetch != nil:
		return "fetch", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.fetch(ctx, agent, *open.Fetch, s)
		}
	case open.Store != nil:
		return "store", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.store(ctx, agent, *open.Store, s)
		}
	case open.ClaimBlob != nil:
		return "fetch", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.claimBlob(ctx, agent, *open.ClaimBlob, s)
		}
	case open.FetchBlob != nil:
		return "fetch", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.fetchBlob(ctx, agent, *open.FetchBlob, s)
		}
	case open.StoreBlob != nil:
		return "store", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.storeBlob(ctx, agent, *open.StoreBlob, s)
		}
	case open.Secrets != nil:
		return "secrets", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.secrets(ctx, agent, *open.Secrets, s)
		}
	case open.Log != nil:
		return "log", func(ctx context.Context, agent string, s wire.TransferStream) error {
			return t.log(ctx, agent, *open.Log, s)
		}
	}
	return "", nil
}

func (t *Transfers) enter(agent string) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active[agent] >= MaxTransfers {
		return ErrTransferBusy
	}
	t.active[agent]++
	return nil
}

func (t *Transfers) leave(agent string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.active[agent]--; t.active[agent] == 0 {
		delete(t.active, agent)
	}
}

// streamError means that the stream to the agent has failed, so no error response can be sent on it.
type streamError struct{ err error }

func (e *streamError) Error() string { return e.err.Error() }
func (e *streamError) Unwrap() error { return e.err }

// refusalOf converts an error to the Refused message to send to the agent. It returns nil if err is nil or the agent has closed the stream.
func refusalOf(err error) *wire.Refused {
	var gone *streamError
	var fault *access.Fault
	var known *cluster.Error
	var pe *protocolError
	switch {
	case err == nil, errors.As(err, &gone):
		return nil
	case errors.As(err, &pe):
		return &wire.Refused{Reason: store.Text(pe.Error(), wire.MaxReason)}
	case errors.Is(err, ErrTransferBusy), errors.Is(err, artifact.ErrGap):
		_ = errors.As(err, &fault) // errors.As always succeeds here, because both errors are of type *access.Fault.
		return &wire.Refused{Code: fault.Code, Reason: store.Text(fault.Message, wire.MaxReason), Retry: true}
	case errors.As(err, &fault):
		return &wire.Refused{Code: fault.Code, Reason: store.Text(fault.Message, wire.MaxReason)}
	case errors.As(err, &known):
		return &wire.Refused{Code: known.Code, Reason: store.Text(known.Message, wire.MaxReason), Retry: artifact.Retryable(err)}
	}
	// A timeout or a database error may be transient.
	return &wire.Refused{Reason: "the daemon could not serve the transfer", Retry: true}
}

// fetch sends a blob that the lease is allowed to read.
func (t *Transfers) fetch(ctx context.Context, agent string, f wire.Fetch, s wire.TransferStream) error {
	d, err := artifactmodel.ParseDigest(f.Digest)
	if err != nil || !validLease(f.Lease) {
		return ErrTransferDenied.Because("no such lease or digest")
	}
	if err := t.allowed(ctx, fetchSQL, f.Lease, agent, d.Bytes()); err != nil {
		return err
	}
	return t.send(ctx, t.cfg.Blobs, d, f.Offset, s)
}

// send reads the blob d from the given area of the artifact store, and streams it to the agent, starting at offset.
func (t *Transfers) send(ctx context.Context, area artifact.Kept, d artifactmodel.Digest, offset int64, s wire.TransferStream) error {
	r, size, err := area.Get(ctx, d)
	if err != nil {
		return err
	}
	defer r.Close()
	if offset < 0 || offset > size {
		offset = 0
	}
	if _, err := io.CopyN(io.Discard, r, offset); err != nil { // Read and discard the bytes before offset, because the store can verify only a whole blob.
		return err
	}
	if err := sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{Size: size, Offset: offset}}); err != nil {
		return err
	}
	buf := make([]byte, wire.MaxData)
	for {
		n, err := io.ReadFull(r, buf)
		if n > 0 {
			if err := sendWithTimeout(ctx, s, wire.Frame{Data: buf[:n]}); err != nil {
				return err
			}
			t.metrics.bytes.WithLabelValues("fetch").Add(float64(n))
		}
		if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			// Send the digest last, because the blob is verified only once all of it has been read.
			return sendWithTimeout(ctx, s, wire.Frame{End: &wire.End{Size: size, Digest: d.String()}})
		}
		if err != nil {
			return err
		}
	}
}

// sendWithTimeout sends a frame. A peer that stops reading loses its stream.
func sendWithTimeout(ctx context.Context, s wire.TransferStream, f wire.Frame) error {
	ctx, done := context.WithTimeout(ctx, transferIdleTimeout)
	defer done()
	if err := s.Send(ctx, f); err != nil {
		return &streamError{err}
	}
	return nil
}

// fetchSQL checks that a job may download a blob. The blob must be the run's source archive, that
// archive's base, or an output of one of the job's dependencies.
const fetchSQL = `
SELECT EXISTS (SELECT FROM forge.leases own JOIN forge.jobs taker ON taker.id = own.job_id JOIN forge.runs r ON r.id = taker.run_id
  WHERE own.id = $1::text::uuid AND own.agent_id = $2 AND own.state = 'active'
    AND (r.source = $3
         OR EXISTS (SELECT FROM forge.source_changes c JOIN forge.source_bases b ON b.id = c.base_id WHERE c.digest = r.source AND $3 IN (b.digest, c.whole))
         OR EXISTS (SELECT FROM forge.artifacts x JOIN forge.leases l ON l.id = x.lease_id JOIN forge.jobs j ON j.id = x.job_id
                     WHERE x.run_id = taker.run_id AND x.digest = $3 AND j.name = ANY (taker.needs) AND ` + KeptSQL + `)))`

// allowed authorizes a transfer by running an SQL query that returns a boolean. It returns an error unless the result is true.
func (t *Transfers) allowed(ctx context.Context, sql string, args ...any) error {
	ctx, done := context.WithTimeout(ctx, transferDBTimeout)
	defer done()
	var ok bool
	err := t.cfg.Store.Batch(ctx, func(b *pgx.Batch) {
		query.PlanOnce(b) // Reuse the query plan: an image push runs this once per layer, and planning takes longer than the lookup.
		query.Row(b, &ok, sql, args...)
	})
	switch {
	case err != nil:
		return fmt.Errorf("authorise: %w", err)
	case !ok:
		return ErrTransferDenied
	}
	return nil
}

const outputSQL = `
SELECT EXISTS (SELECT FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id
  WHERE l.id = $1::text::uuid AND l.agent_id = $2 AND l.state = 'active'
    AND j.outputs @> jsonb_build_array(jsonb_build_object('name', $3::text, 'path', $4::text))
    AND $5 = (j.outputs @> jsonb_build_array(jsonb_build_object('name', $3::text, 'image', true))))`

// keepArtifactSQL records a job's output, but only if the job's lease is still active. It locks the lease FOR SHARE, because FOR KEY SHARE would
// not wait for a concurrent transaction that completes the job. The only locks that it takes after that are those of the foreign key checks.
const keepArtifactSQL = `
WITH l AS (
  SELECT l.id, l.job_id, j.run_id FROM forge.leases l JOIN forge.jobs j ON j.id = l.job_id
   WHERE l.id = $1::text::uuid AND l.agent_id = $2 AND l.state = 'active' FOR SHARE OF l), made AS (
  INSERT INTO forge.artifacts (lease_id, name, run_id, job_id, path, digest, size) SELECT l.id, $3, l.run_id, l.job_id, $4, $5, $6 FROM l
  ON CONFLICT (lease_id, name) DO NOTHING RETURNING digest)
SELECT EXISTS (SELECT FROM made) OR EXISTS (SELECT FROM forge.artifacts x, l WHERE x.lease_id = l.id AND x.name = $3 AND x.digest = $5)`

// store stores a declared output. It writes the blob before the row that refers to it.
func (t *Transfers) store(ctx context.Context, agent string, o wire.Store, s wire.TransferStream) error {
	want, err := artifactmodel.ParseDigest(o.Digest)
	if err != nil || !validLease(o.Lease) || strings.ContainsRune(o.Name+o.Path, 0) {
		return ErrTransferDenied.Because("no such lease or output")
	}
	if o.Size < 0 || o.Size > MaxStored {
		return artifact.ErrTooLarge.Because("output %q has %d bytes; the limit is %d", store.Text(o.Name, model.MaxName), o.Size, int64(MaxStored))
	}
	image := o.Blobs != nil && len(*o.Blobs) > 0
	if err := t.allowed(ctx, outputSQL, o.Lease, agent, o.Name, o.Path, image); err != nil {
		return err
	}
	b, err := t.receive(ctx, t.cfg.Blobs, want, o, s)
	if err == nil && image {
		err = t.keepImage(ctx, agent, o, b)
	} else if err == nil {
		err = t.allowed(ctx, keepArtifactSQL, o.Lease, agent, o.Name, o.Path, want.Bytes(), b.Size)
	}
	if err != nil {
		return err
	}
	return sendWithTimeout(ctx, s, wire.Frame{Done: &wire.Done{}})
}

// receive reads a blob from the agent, and stores it in the given part of the artifact store.
func (t *Transfers) receive(ctx context.Context, area artifact.Kept, want artifactmodel.Digest, o wire.Store, s wire.TransferStream) (artifact.Blob, error) {
	put := func(ctx context.Context, r io.Reader) (artifact.Blob, error) {
		b, err := area.Put(ctx, r, artifact.Want{Digest: want, Limit: max(o.Size, 1)})
		t.metrics.bytes.WithLabelValues("store").Add(float64(b.Size))
		return b, err
	}
	if o.Resumable {
		turn, interrupt := context.WithCancel(ctx)
		defer interrupt()
		if u := t.uploads.join(uploadKey{o.Lease, o.Name, o.Digest}, put, interrupt); u != nil {
			return u.feed(turn, s)
		}
	}
	if err := sendWithTimeout(ctx, s, wire.Frame{Ready: &wire.Ready{}}); err != nil {
		return artifact.Blob{}, err
	}
	return put(ctx, &idleTimeoutReader{ctx: ctx, s: s})
}

// idleTimeoutReader reads Data frames, and fails if the next one does not arrive within transferPause.
type idleTimeoutReader struct {
	ctx  context.Context
	s    wire.TransferStream
	rest []byte
	err  error
}

func (p *idleTimeoutReader) Read(b []byte) (int, error) {
	for len(p.rest) == 0 && p.err == nil {
		ctx, done := context.WithTimeout(p.ctx, transferIdleTimeout)
		f, err := p.s.Receive(ctx)
		done()
		switch {
		case errors.Is(err, io.EOF):
			p.err = &streamError{io.ErrUnexpectedEOF}
		case err != nil:
			p.err = &streamError{err}
		case f.End != nil:
			p.err = io.EOF
		case len(f.Data) == 0 || len(f.Data) > wire.MaxData:
			p.err = &protocolError{what: "expected a Data or End frame"}
		default:
			p.rest = f.Data
		}
	}
	if len(p.rest) == 0 {
		return 0, p.err
	}
	n := copy(b, p.rest)
	p.rest = p.rest[n:]
	return n, nil
}
