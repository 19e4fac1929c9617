// Inputs of an attempt: its run's source and its needs' artifacts are fetched, verified and unpacked before the first
// step.

package agent

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/transport/backoff"
)

// archiveLimit bounds one fetched or stored archive, in bytes.
const archiveLimit = 4 << 30

// inputArchive is one archive that an attempt receives.
type inputArchive struct {
	what   string // for people
	digest string
	source bool
}

func inputsOf(o wire.Offer) []inputArchive {
	var all []inputArchive
	if o.Source != "" {
		all = append(all, inputArchive{"its source", o.Source, true})
	}
	for _, in := range o.Inputs {
		if !in.Image { // the job pulls it
			all = append(all, inputArchive{fmt.Sprintf("the output %s of %s", in.Name, in.Job), in.Digest, false})
		}
	}
	return all
}

// retryableError is a failure that may pass. If it lasts too long the attempt releases its lease,
// since no step has run.
type retryableError struct{ err error }

func (e *retryableError) Error() string { return e.err.Error() }
func (e *retryableError) Unwrap() error { return e.err }

// fetchAll fills the working directory. It returns a retryableError if ctx expired while a daemon or
// the artifact store was unreachable. It limits the total unpacked size itself, because the disk is
// not watched before the steps and a small archive can expand enormously.
func (a *Agent) fetchAll(ctx context.Context, at *attempt, w workspace) error {
	left := a.cfg.Disk
	for _, g := range inputsOf(at.offer) {
		n, err := a.fetch(ctx, at, w, g, left)
		if err != nil {
			return err
		}
		left -= n
	}
	return nil
}

// fetch returns how many bytes were unpacked, at most left.
func (a *Agent) fetch(ctx context.Context, at *attempt, w workspace, g inputArchive, left int64) (int64, error) {
	digest, err := artifact.ParseDigest(g.digest)
	if err != nil {
		return 0, fmt.Errorf("%s cannot be fetched: %w", g.what, err)
	}
	file := filepath.Join(w.path(stagePart), "archive")
	err = a.retry(ctx, at, "waiting for "+g.what, func() error { return a.download(ctx, at.offer.Lease, digest, file) })
	if err != nil {
		return 0, fmt.Errorf("%s cannot be fetched: %w", g.what, err)
	}
	n, err := a.unpackInto(ctx, at, w, g, file, left)
	if err != nil {
		return 0, fmt.Errorf("%s cannot be unpacked: %w", g.what, err)
	}
	return n, nil
}

// freshTree is where an archive is unpacked in a workspace.
const freshTree = stagePart + "/tree"

// unpackInto unpacks the archive beside the working directory and moves it in.
func (a *Agent) unpackInto(ctx context.Context, at *attempt, w workspace, g inputArchive, file string, left int64) (_ int64, err error) {
	most := artifact.Limits{Bytes: max(1, min(left, archiveLimit))} // 0 would be the default
	var had artifact.Contents
	if g.source {
		had, err = a.unpackSource(ctx, at, w, file, most)
	} else {
		had, err = unpackWhole(ctx, file, w.path(freshTree), most)
	}
	if err != nil {
		return 0, err
	}
	if err := w.merge(freshTree, jobPart); err != nil {
		return 0, err
	}
	return had.Bytes, errors.Join(os.RemoveAll(w.path(freshTree)), os.Remove(file))
}

func unpackWhole(ctx context.Context, file, dest string, most artifact.Limits) (artifact.Contents, error) {
	f, err := os.Open(file)
	if err != nil {
		return artifact.Contents{}, err
	}
	defer f.Close()
	return artifact.UnpackZstd(ctx, f, dest, most)
}

// retry repeats f until it succeeds, fails permanently or ctx is done. Meanwhile the attempt's
// heartbeats report what it waits for and why.
func (a *Agent) retry(ctx context.Context, at *attempt, what string, f func() error) error {
	defer at.life.SetNote("")
	at.life.SetNote(what)
	var last error
	pause := backoff.Pause{First: retryFirst, Limit: retryMax}
	for {
		err := f()
		if err == nil {
			return nil
		}
		if ctx.Err() == nil {
			last = err
		}
		if final := (*finalError)(nil); errors.As(err, &final) {
			return err
		}
		if refused := (*wire.Refused)(nil); errors.As(err, &refused) && !refused.Retry {
			return err
		}
		if ctx.Err() != nil {
			if last == nil {
				last = err
			}
			return &retryableError{last}
		}
		at.life.SetNote(what + ": " + err.Error())
		a.log.Debug(what, "lease", at.offer.Lease, "err", err)
		_ = pause.Sleep(ctx)
	}
}

// finalError is a local failure that a retry cannot fix.
type finalError struct{ err error }

func (e *finalError) Error() string { return e.err.Error() }
func (e *finalError) Unwrap() error { return e.err }

// idleTimeout is how long a transfer may stall before it is restarted. After the last byte of an
// output, access.StoreTime is added.
const idleTimeout = ackTimeout

// download writes a blob to a file and checks its digest.
func (a *Agent) download(ctx context.Context, lease string, digest artifact.Digest, file string) error {
	return a.receive(ctx, wire.Transfer{Fetch: &wire.Fetch{Lease: lease, Digest: digest.String()}}, digest, file)
}

// receive is download for a transfer that open begins.
func (a *Agent) receive(ctx context.Context, open wire.Transfer, digest artifact.Digest, file string) (err error) {
	f, err := os.OpenFile(file, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return &finalError{err}
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, ready, err := a.openTransfer(ctx, open)
	if err != nil {
		return err
	}
	defer stream.done()
	if ready.Size > archiveLimit {
		return &finalError{fmt.Errorf("%d bytes are more than %d", ready.Size, int64(archiveLimit))}
	}
	idle := time.AfterFunc(idleTimeout, func() { cancel(errors.New("the daemon sends nothing")) })
	defer idle.Stop()
	hash := sha256.New()
	r := &progressReader{r: io.LimitReader(stream.Reader(ctx), archiveLimit+1), tick: func() { idle.Reset(idleTimeout) }}
	n, err := io.Copy(diskWriter{io.MultiWriter(f, hash)}, r)
	switch {
	case err != nil:
		return err
	case n > archiveLimit:
		return &finalError{fmt.Errorf("it has more than %d bytes", int64(archiveLimit))}
	case artifact.Digest(hash.Sum(nil)) != digest:
		return errors.New("what arrived does not have the promised digest")
	}
	return nil
}

// progressReader calls tick whenever something was read.
type progressReader struct {
	r    io.Reader
	tick func()
}

func (t *progressReader) Read(p []byte) (int, error) {
	n, err := t.r.Read(p)
	if n > 0 {
		t.tick()
	}
	return n, err
}

// diskWriter marks the errors of a write to this machine's disk as final.
type diskWriter struct{ w io.Writer }

func (d diskWriter) Write(p []byte) (int, error) {
	n, err := d.w.Write(p)
	if err != nil {
		err = &finalError{err}
	}
	return n, err
}
