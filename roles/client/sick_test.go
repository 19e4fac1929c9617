// This file tests which daemon a client chooses when one of its endpoints is sick (much slower than the others).

package client

import (
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/access"
)

func answerAs(name string) answer {
	return func(r *http.Request) (*http.Response, error) {
		w := httptest.NewRecorder()
		switch {
		case name == "sick" && r.Header.Get(access.AlternativeHeader) == "true":
			access.WriteError(w, access.ErrSick)
		case name == "unready":
			access.WriteError(w, &access.Fault{Status: http.StatusServiceUnavailable, Code: "FY-DB-001"})
		default:
			_, _ = w.WriteString(name)
		}
		return w.Result(), nil
	}
}

func TestSickDaemonServesOnlyWhenNoOtherDoes(t *testing.T) {
	sick, fit, unready := answerAs("sick"), answerAs("fit"), answerAs("unready")
	calls := map[string]func(*testing.T, *Client, *Text) error{
		"read":           func(t *testing.T, c *Client, out *Text) error { return c.Get(t.Context(), "/x", nil, out) },
		"change":         func(t *testing.T, c *Client, out *Text) error { return c.Post(t.Context(), "/x", "", nil, out) },
		"change and key": func(t *testing.T, c *Client, out *Text) error { return c.Post(t.Context(), "/x", "key", nil, out) },
		"upload": func(t *testing.T, c *Client, out *Text) error {
			return c.Upload(t.Context(), Upload{Open: func() (io.ReadCloser, error) { return io.NopCloser(strings.NewReader("")), nil }}, out)
		},
		"stream": func(t *testing.T, c *Client, out *Text) error {
			return c.Follow(t.Context(), streamTo(func(_ *http.Response, r io.Reader) (err error) {
				*out, err = io.ReadAll(r)
				return err
			}))
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				servedBy := func(daemons ...answer) string {
					var out Text
					require.NoError(t, call(t, clientOf(daemons...), &out))
					return string(out)
				}
				require.Equal(t, "fit", servedBy(sick, fit))
				require.Equal(t, "fit", servedBy(gone, sick, fit))
				require.Equal(t, "sick", servedBy(sick))
				require.Equal(t, "sick", servedBy(sick, sick), "two addresses of one daemon")
				require.Equal(t, "sick", servedBy(sick, gone, unready))
				require.Equal(t, "sick", servedBy(sick, hung))
			})
		})
	}
}

func TestClientSticksWithASickDaemonIfTheOthersHang(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clientOf(answerAs("sick"), hung)
		began := time.Now()
		for range 3 {
			require.NoError(t, c.Get(t.Context(), "/x", nil, nil))
		}
		require.Equal(t, ReadTimeout, time.Since(began))
	})
}
