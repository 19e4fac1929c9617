// This file tests, in virtual time, how long streams tolerate silence and outages.

package client

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// answer is a function that acts as an HTTP transport, so that a test needs no network.
type answer func(*http.Request) (*http.Response, error)

func (f answer) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

func clientOf(daemons ...answer) *Client {
	c := &Client{}
	for _, d := range daemons {
		c.endpoints = append(c.endpoints, &endpoint{name: "d", base: "http://d", http: &http.Client{Transport: d}})
	}
	return c
}

// silent sends a response header, and then nothing until the client disconnects.
func silent(r *http.Request) (*http.Response, error) {
	pr, pw := io.Pipe()
	context.AfterFunc(r.Context(), func() { pw.CloseWithError(r.Context().Err()) })
	return &http.Response{StatusCode: http.StatusOK, Body: pr}, nil
}

func gone(*http.Request) (*http.Response, error) {
	return nil, &net.OpError{Op: "dial", Err: errors.New("connection refused")}
}

// hung takes the request and never answers.
func hung(r *http.Request) (*http.Response, error) {
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func streamTo(read func(*http.Response, io.Reader) error) Stream {
	return Stream{
		Request: func() (string, url.Values, http.Header) { return "/x", nil, nil },
		Read:    read, Quiet: 10 * time.Second, Patience: time.Minute,
	}
}

func drain(_ *http.Response, r io.Reader) error {
	_, err := io.Copy(io.Discard, r)
	return err
}

// A job that logs nothing for an hour is not mistaken for an outage.
func TestSilentStreamIsNotTreatedAsAnOutage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		count := func(r *http.Request) (*http.Response, error) { asked++; return silent(r) }
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		err := clientOf(count, gone, count).Follow(ctx, streamTo(drain))
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.InDelta(t, 360, asked, 5, "each silence of ten seconds is asked about elsewhere")
	})
}

func TestStreamFailsAfterALongOutage(t *testing.T) {
	for name, daemon := range map[string]answer{"gone": gone, "hung": hung} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			err := clientOf(daemon, gone).Follow(t.Context(), streamTo(drain))
			var failed *Error
			require.ErrorAs(t, err, &failed, name)
			require.Equal(t, CodeUnreachable, failed.Problem.Code)
			require.InDelta(t, time.Minute, time.Since(began), float64(10*time.Second))
			require.NotContains(t, failed.Problem.Message, "context canceled")
		})
	}
}

func TestStreamSkipsAHungDaemon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		whole := func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
		require.NoError(t, clientOf(hung, whole).Follow(t.Context(), streamTo(drain)))
		require.Equal(t, ReadTimeout, time.Since(began))
	})
}

func TestFollowStopsWhenItsCallbackFails(t *testing.T) {
	own := errors.New("the disk is full")
	whole := func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
	}
	err := clientOf(whole, whole).Follow(t.Context(), streamTo(func(*http.Response, io.Reader) error { return own }))
	require.ErrorIs(t, err, own)
}

// A request with an idempotency key moves to the next daemon before the overall timeout expires.
func TestHungDaemonDoesNotUseUpTheWholeTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var keys []string
		note := func(f answer) answer {
			return func(r *http.Request) (*http.Response, error) {
				keys = append(keys, r.Header.Get(IdempotencyHeader))
				return f(r)
			}
		}
		whole := func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, clientOf(note(hung), note(whole)).Post(ctx, "/v1/runs", "k", struct{}{}, nil))
		require.Equal(t, []string{"k", "k"}, keys)
		err := clientOf(note(hung), note(whole)).Post(t.Context(), "/x", "k", struct{}{}, nil)
		require.NoError(t, err)
	})
}

// The endpoint that answered last is tried first, so a hung daemon slows only a command's first call.
func TestClientPrefersTheLastWorkingEndpoint(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole := func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: http.NoBody}, nil
		}
		c := clientOf(hung, gone, whole)
		began := time.Now()
		for range 5 {
			require.NoError(t, c.Get(t.Context(), "/x", nil, nil))
			require.NoError(t, c.Follow(t.Context(), streamTo(drain)))
		}
		require.Equal(t, ReadTimeout, time.Since(began))
	})
}

// The client must not retry a damaged blob forever, because every daemon reads the same copy. This
// applies both when a daemon returns an error and when it truncates the response.
func TestDamagedBlobEndsAStream(t *testing.T) {
	for name, c := range map[string]struct {
		status int
		rest   error
		most   int // the maximum number of requests
	}{
		"refused":    {http.StatusServiceUnavailable, io.EOF, 2},
		"broken off": {http.StatusOK, io.ErrUnexpectedEOF, maxRestarts},
	} {
		synctest.Test(t, func(t *testing.T) {
			asked := 0
			daemon := func(*http.Request) (*http.Response, error) {
				asked++
				require.LessOrEqual(t, asked, c.most, name)
				text := strings.NewReader(`{"error":{"code":"FY-CAS-002","kind":"StorageFailure","message":"damaged"}}`)
				return &http.Response{StatusCode: c.status, Body: io.NopCloser(io.MultiReader(text, iotest.ErrReader(c.rest)))}, nil
			}
			s := streamTo(drain)
			s.Restarts = true
			var failed *Error
			require.ErrorAs(t, clientOf(daemon, daemon).Follow(t.Context(), s), &failed, name)
			require.Contains(t, failed.Problem.Code+failed.Problem.Hint, "FY-CAS-002", name)
		})
	}
}

// A download that is interrupted a few times, as by daemon restarts, is not treated as damaged.
func TestDownloadSucceedsDespiteSeveralInterruptions(t *testing.T) {
	cuts := maxRestarts - 1
	daemon := func(*http.Request) (*http.Response, error) {
		var text io.Reader = strings.NewReader(strings.Repeat("x", 100))
		if cuts > 0 {
			text = io.MultiReader(io.LimitReader(text, int64(cuts)), iotest.ErrReader(io.ErrUnexpectedEOF))
			cuts--
		}
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(text)}, nil
	}
	s := streamTo(drain)
	s.Restarts, s.Patience = true, time.Second
	synctest.Test(t, func(t *testing.T) { require.NoError(t, clientOf(daemon, daemon).Follow(t.Context(), s)) })
	require.Zero(t, cuts)
}

// A daemon replays past events without pausing, so silence during a replay means that it hangs. The
// client must switch to another daemon before the request times out.
func TestClientFailsOverWhenEventReplayHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		whole := func(*http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader("event: end\ndata: {}\n\n"))}, nil
		}
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		require.NoError(t, clientOf(silent, whole).Events(ctx, &Events{Past: true, Patience: time.Minute}))
	})
}
