// Package compress compresses HTTP responses with gzip or zstd, and keeps their ETags correct.
package compress

import (
	"bufio"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/zstd"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
)

// Handler returns middleware that compresses the responses of next, if the route enables compression.
func Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		x := exchange.Of(w)
		if !x.Route.Settings.Compress {
			next.ServeHTTP(w, req)
			return
		}
		c := newCompressor(x.ResponseWriter, req)
		defer c.release()
		defer func(plain http.ResponseWriter) { x.ResponseWriter = plain }(x.ResponseWriter)
		x.ResponseWriter = c
		next.ServeHTTP(w, req)
		// Abort the response if the file has shrunk or cannot be read.
		// A compressed response has no Content-Length, so the client would not notice the truncation.
		if c.encoder != nil && x.Truncated() {
			panic(http.ErrAbortHandler)
		}
		c.finish()
	})
}

const (
	// minCompressed is the minimum length of a response that is compressed. A shorter one fits into one packet anyway.
	minCompressed = 1024
	// maxEncoders bounds the memory that slow clients can hold, at about 2 MB each. Further answers are sent uncompressed.
	maxEncoders = 128
	// compressedTag is the suffix of the weak ETag that replaces a strong ETag in a compressed response.
	compressedTag = `-compressed"`
	bufferSize    = 32 << 10
)

// encoding is a value of Content-Encoding. The empty one means none.
type encoding string

const (
	encodingGzip encoding = "gzip"
	encodingZstd encoding = "zstd"
)

type codec interface {
	io.WriteCloser
	Flush() error
	Reset(io.Writer)
}

// encoder compresses a response. It buffers the codec's many small writes, each of which could otherwise become an HTTP/2 frame.
type encoder struct {
	codec
	out *bufio.Writer
}

var (
	activeEncoders atomic.Int64
	encoderPools   = map[encoding]*sync.Pool{
		encodingGzip: {New: func() any {
			w, _ := gzip.NewWriterLevel(nil, 4) // NewWriterLevel cannot fail, because the level is valid.
			return &encoder{w, bufio.NewWriterSize(nil, bufferSize)}
		}},
		encodingZstd: {New: func() any {
			w, _ := zstd.NewWriter(nil, // NewWriter cannot fail, because the options are valid.
				zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithWindowSize(128<<10), zstd.WithEncoderConcurrency(1), zstd.WithZeroFrames(true))
			return &encoder{w, bufio.NewWriterSize(nil, bufferSize)}
		}},
	}
)

// chooseEncoding returns the encoding that the values of Accept-Encoding prefer. If gzip and zstd are preferred equally, it returns zstd.
func chooseEncoding(accepted []string) (best encoding) {
	bestWeight := 0.0
	for entry := range strings.SplitSeq(strings.ToLower(strings.Join(accepted, ",")), ",") {
		name, parameter, weighted := strings.Cut(entry, ";")
		e, weight := encoding(strings.TrimSpace(name)), 1.0
		if weighted {
			weight, _ = strconv.ParseFloat(strings.TrimPrefix(strings.TrimSpace(parameter), "q="), 64) // a malformed weight counts as 0
		}
		if encoderPools[e] != nil && weight > 0 && (weight > bestWeight || weight == bestWeight && e == encodingZstd) {
			best, bestWeight = e, weight
		}
	}
	return best
}

// isCompressible reports whether a Content-Type is text, or another format that is not compressed by itself.
func isCompressible(contentType string) bool {
	name, _, _ := strings.Cut(strings.ToLower(contentType), ";")
	switch name = strings.TrimSpace(name); name {
	case "text/event-stream":
		return false
	case "application/json", "application/javascript", "application/x-javascript", "application/xml", "application/wasm", "application/yaml",
		"font/ttf", "font/otf", "image/x-icon", "image/vnd.microsoft.icon":
		return true
	}
	isText := strings.HasPrefix(name, "text/") || strings.HasSuffix(name, "+json") || strings.HasSuffix(name, "+xml")
	return isText && !strings.HasPrefix(name, "application/grpc")
}

// mayTransform reports whether the headers of an answer allow a proxy to encode its body.
func mayTransform(h http.Header) bool {
	fixing := []string{"Content-Encoding", "Content-Digest", "Repr-Digest", "Digest", "Content-Md5"}
	fixed := slices.ContainsFunc(fixing, func(name string) bool { return h[name] != nil })
	return !fixed && !hasToken(h["Cache-Control"], "no-transform") && !hasToken(h["X-Accel-Buffering"], "no")
}

func hasToken(values []string, token string) bool {
	for part := range strings.SplitSeq(strings.Join(values, ","), ",") {
		if strings.EqualFold(strings.TrimSpace(part), token) {
			return true
		}
	}
	return false
}

// tagOfCompressed returns the ETag of a compressed answer. It is weak, because the same content can be encoded in many ways.
func tagOfCompressed(tag string) string {
	if len(tag) < 2 || tag[0] != '"' || tag[len(tag)-1] != '"' {
		return tag
	}
	return "W/" + tag[:len(tag)-1] + compressedTag
}

// restoreTags rewrites the ETags in a conditional request header, such as If-None-Match, to those that the service knows.
// It removes the marker that tagOfCompressed added. It returns the header's original value, or "" if it changed nothing.
func restoreTags(h http.Header, name string) (sent string) {
	if sent = strings.Join(h[name], ","); !strings.Contains(sent, compressedTag) {
		return ""
	}
	tags := strings.Split(sent, ",")
	for i, tag := range tags {
		if start, ours := strings.CutSuffix(strings.TrimSpace(tag), compressedTag); ours {
			tags[i] = strings.TrimPrefix(start, "W/") + `"`
		}
	}
	h[name] = []string{strings.Join(tags, ",")}
	return sent
}

// compressor is a ResponseWriter that decides from the response's header alone whether to compress. It never delays the header to inspect the body.
type compressor struct {
	http.ResponseWriter
	encoding encoding
	head     bool
	cached   string   // the request's If-None-Match, if that refers to a compressed response
	sized    bool     // true if the response has a Content-Length, so it is not a stream
	encoder  *encoder // nil while the body passes unchanged
}

// newCompressor returns a compressor for the response to req. It restores the service's original ETags
// in If-Match and If-None-Match. The caller must call the compressor's release method.
func newCompressor(w http.ResponseWriter, req *http.Request) *compressor {
	restoreTags(req.Header, "If-Match")
	return &compressor{
		ResponseWriter: w, encoding: chooseEncoding(req.Header["Accept-Encoding"]), head: req.Method == http.MethodHead,
		cached: restoreTags(req.Header, "If-None-Match"),
	}
}

// Unwrap lets a protocol upgrade, such as a WebSocket, hijack the underlying connection.
func (c *compressor) Unwrap() http.ResponseWriter { return c.ResponseWriter }

func (c *compressor) WriteHeader(status int) {
	switch h := c.Header(); {
	case status < http.StatusOK, status == http.StatusNoContent, status == http.StatusResetContent:
	case status == http.StatusNotModified:
		varyByEncoding(h)
		if tag := tagOfCompressed(h.Get("Etag")); tag != "" && strings.Contains(c.cached, tag) {
			h.Set("Etag", tag)
		}
	case isCompressible(h.Get("Content-Type")) && mayTransform(h):
		varyByEncoding(h)
		length, err := strconv.ParseInt(h.Get("Content-Length"), 10, 64)
		c.sized = err == nil
		whole := status != http.StatusPartialContent && h["Content-Range"] == nil
		if c.encoding != "" && whole && (!c.sized || length >= minCompressed) && activeEncoders.Load() < maxEncoders {
			c.begin(h)
		}
	}
	c.ResponseWriter.WriteHeader(status)
}

func varyByEncoding(h http.Header) {
	if !hasToken(h["Vary"], "Accept-Encoding") && !hasToken(h["Vary"], "*") {
		h.Add("Vary", "Accept-Encoding")
	}
}

func (c *compressor) begin(h http.Header) {
	h.Set("Content-Encoding", string(c.encoding))
	delete(h, "Content-Length")
	delete(h, "Accept-Ranges") // ranges are served only from the uncompressed bytes
	if tag := h.Get("Etag"); tag != "" {
		h.Set("Etag", tagOfCompressed(tag))
	}
	if !c.head {
		activeEncoders.Add(1)
		c.encoder = encoderPools[c.encoding].Get().(*encoder)
		c.encoder.out.Reset(c.ResponseWriter)
		c.encoder.Reset(c.encoder.out)
	}
}

func (c *compressor) Write(p []byte) (int, error) {
	if c.encoder == nil {
		return c.ResponseWriter.Write(p)
	}
	return c.encoder.Write(p)
}

// FlushError sends the buffered output to the client. It does nothing if the response is being
// compressed and its uncompressed length is known, since such a response is not a stream.
func (c *compressor) FlushError() error {
	if e := c.encoder; e != nil {
		if c.sized {
			return nil
		}
		if err := e.Flush(); err != nil {
			return err
		}
		if err := e.out.Flush(); err != nil {
			return err
		}
	}
	return http.NewResponseController(c.ResponseWriter).Flush()
}

// finish flushes and closes the encoder. It must not be called for a response that was aborted, which would then look complete.
func (c *compressor) finish() {
	if e := c.encoder; e != nil && e.Close() == nil {
		_ = e.out.Flush() // The error is ignored, because the client may have disconnected.
	}
}

func (c *compressor) release() {
	if e := c.encoder; e != nil {
		c.encoder = nil
		e.out.Reset(nil)
		encoderPools[c.encoding].Put(e)
		activeEncoders.Add(-1)
	}
}
