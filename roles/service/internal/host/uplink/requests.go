// This file sends typed requests to the daemon. For compatibility with the existing protocol, each
// request is encoded as a file download whose digest has a special prefix.

package uplink

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
)

// These are the size limits of the daemon's answers, in bytes of JSON.
const (
	maxSecrets        = 32 << 20
	maxRules          = 1 << 20
	maxDomains        = 8 << 20
	maxClaimedCommand = 4 << 20
)

// Refusal is the daemon's answer to a request that it does not fulfil.
type Refusal struct {
	Reason    string
	Temporary bool // for example, PostgreSQL is unavailable
	// Undecryptable and NoKey are explained in wire.FetchAnswer.
	Undecryptable, NoKey bool
}

func refusalOf(a wire.FetchAnswer) Refusal {
	return Refusal{Reason: a.Error, Temporary: a.Retry, Undecryptable: a.Undecryptable, NoKey: a.NoKey}
}

func (r Refusal) Error() string { return r.Reason }

// IsPermanent reports whether the daemon has refused a request that is not worth repeating.
func IsPermanent(err error) bool {
	var r Refusal
	return errors.As(err, &r) && !r.Temporary
}

// Secrets returns the values of an instance's stored secrets, by name.
func (l *Link) Secrets(ctx context.Context, environment, instance string) (map[string]string, error) {
	return request[map[string]string](ctx, l, wire.FetchSecrets(environment, instance), maxSecrets)
}

// Domains returns an environment's domain names, with their certificates.
func (l *Link) Domains(ctx context.Context, environment string) (wire.Domains, error) {
	return request[wire.Domains](ctx, l, wire.FetchDomains(environment), maxDomains)
}

// Rules returns an environment's access rule and maintenance.
func (l *Link) Rules(ctx context.Context, environment string) (wire.Rules, error) {
	return request[wire.Rules](ctx, l, wire.FetchRules(environment), maxRules)
}

// Claim asks a daemon for permission to start a command, and returns the command's details.
func (l *Link) Claim(ctx context.Context, environment string, c wire.Claim) (wire.ClaimedCommand, error) {
	return request[wire.ClaimedCommand](ctx, l, c.Fetch(environment), maxClaimedCommand)
}

// Repository returns the backup repository of a restore or a move, with its secrets.
func (l *Link) Repository(ctx context.Context, environment, rollout string) (wire.Repository, error) {
	return request[wire.Repository](ctx, l, wire.FetchRepository(environment, rollout), maxSecrets)
}

// Log returns the repository in which the host is to store an environment's log, with its secrets.
func (l *Link) Log(ctx context.Context, environment string) (wire.Repository, error) {
	return request[wire.Repository](ctx, l, wire.FetchLog(environment), maxSecrets)
}

// Migrations returns what the fleet knows about the migrations of the moment that a rollout restores.
func (l *Link) Migrations(ctx context.Context, environment, rollout string, at time.Time) (wire.Migrations, error) {
	return request[wire.Migrations](ctx, l, wire.FetchMigrations(environment, rollout, at), maxRules)
}

// Replay returns a daemon's answer to a request for a moment of the fleet's log.
func (l *Link) Replay(ctx context.Context, environment string, ask wire.Replay) (io.ReadWriteCloser, error) {
	d, err := l.Fetch(ctx, ask.Fetch(environment))
	if err != nil {
		return nil, err
	}
	body := watched{d, context.AfterFunc(ctx, func() { _ = d.Conn.Close() })}
	if d.Answer.Error != "" {
		return nil, errors.Join(refusalOf(d.Answer), body.Close())
	}
	return body, nil
}

// watched is a download that fails once it has stalled.
type watched struct {
	Delivery
	release func() bool
}

func (w watched) Read(p []byte) (int, error) {
	_ = w.Conn.SetReadDeadline(time.Now().Add(Stall)) // Read reports a closed connection.
	return w.Conn.Read(p)
}

func (w watched) Write(p []byte) (int, error) { return w.Conn.Write(p) }

func (w watched) Close() error {
	w.release()
	return w.Conn.Close()
}

// request sends a request to the daemon and decodes the answer. If the link is down, it waits until ctx is done.
func request[T any](ctx context.Context, l *Link, f wire.Fetch, limit int64) (T, error) {
	var answer, none T
	d, err := l.Fetch(ctx, f)
	if err != nil {
		return none, err
	}
	defer d.Conn.Close()
	defer context.AfterFunc(ctx, func() { _ = d.Conn.Close() })()
	if d.Answer.Error != "" {
		return none, refusalOf(d.Answer)
	}
	_ = d.Conn.SetReadDeadline(time.Now().Add(Stall)) // The error is ignored: if the connection is closed, Read reports that.
	if json.NewDecoder(io.LimitReader(d.Conn, limit)).Decode(&answer) != nil {
		return none, ErrLost // Do not pass on the JSON decoder's error, because it could quote a secret.
	}
	return answer, nil
}
