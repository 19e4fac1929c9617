// This file holds the helpers that the typed methods share for paths, queries and calls.

package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// Page selects a part of a list.
type Page struct {
	Limit int    // the maximum number of rows; 0 selects the daemon's default
	After string // the field Next of the previous page; "" for the first page
}

// query returns the pagination parameters together with the given extra parameters, which are passed as alternating names and values.
func (p Page) query(pairs ...string) url.Values {
	return query(append(pairs, "limit", number(p.Limit), "after", p.After)...)
}

// query builds query parameters from alternating names and values. It omits empty values.
func query(pairs ...string) url.Values {
	q := url.Values{}
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			q.Set(pairs[i], pairs[i+1])
		}
	}
	return q
}

// number formats n, and returns "" for 0.
func number[N ~int | ~int64 | ~uint64](n N) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprint(n)
}

// instant formats t, and returns "" for the zero time.
func instant(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.UTC().Format(time.RFC3339)
}

// v1 returns the API path /v1/ followed by the given segments, each of them escaped.
func v1(segments ...string) string {
	path := "/v1"
	for _, s := range segments {
		path += "/" + url.PathEscape(s)
	}
	return path
}

// below returns the URL path of a named resource in a collection. The name may contain slashes.
func below(collection, name string) string {
	return v1(append([]string{collection}, strings.Split(name, "/")...)...)
}

// noFields is the body of a request that has no parameters.
type noFields struct{}

func get[T any](ctx context.Context, c *Client, path string, q url.Values) (doc T, err error) {
	err = c.Get(ctx, path, q, &doc)
	return doc, err
}

// postOnce sends a change that must not be sent twice.
func postOnce[T, In any](ctx context.Context, c *Client, path string, in In) (doc T, err error) {
	err = c.Post(ctx, path, "", in, &doc)
	return doc, err
}

// postChange sends a change that must not be sent twice. If dryRun is true, the request changes nothing, and may be repeated at another daemon.
func postChange[T, In any](ctx context.Context, c *Client, path string, dryRun bool, in In) (doc T, err error) {
	err = c.postTo(ctx, path, "", dryRun, in, &doc)
	return doc, err
}

// post sends a change with an idempotency key, so that it can be repeated at another daemon. It generates a key if key is "".
func post[T, In any](ctx context.Context, c *Client, path, key string, in In) (doc T, err error) {
	err = c.Post(ctx, path, cmp.Or(key, rand.Text()), in, &doc)
	return doc, err
}

// Content is the bytes of an upload. An *io.SectionReader, a *bytes.Reader and a *strings.Reader implement it.
type Content interface {
	io.ReaderAt
	Size() int64
}

const octetStream = "application/octet-stream"

func upload[T any](ctx context.Context, c *Client, path string, header http.Header, content Content) (doc T, err error) {
	open := func() (io.ReadCloser, error) {
		return io.NopCloser(io.NewSectionReader(content, 0, content.Size())), nil
	}
	err = c.Upload(ctx, Upload{Path: path, Header: header, Size: content.Size(), Open: open}, &doc)
	return doc, err
}
