// This file transfers large amounts of the input and output of an Exec.
//
// These calls ask only the endpoint that answered last, and may transfer nothing.
// CommandOutput and SendCommandInput can always continue from the position that these calls reached, also at another daemon.

package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/url"
	"time"

	service "github.com/forgeyard/forgeyard/roles/service/model"
)

// ReadCommandOutput reads a command's output for up to a second, starting at the position in `after`. It passes each chunk to the
// callback, and the chunk's data is valid only during that call. It returns the next position, which is valid even after an error.
func (c *Client) ReadCommandOutput(ctx context.Context, environment, id string, after int64, use func(service.Chunk) error) (int64, error) {
	stream := Stream{
		Quiet: ReadTimeout,
		Request: func() (string, url.Values, http.Header) {
			return below("environments", environment+"/commands/"+id) + "/output/raw", query("after", number(after)), nil
		},
		Read: func(_ *http.Response, body io.Reader) error {
			in, buffer := bufio.NewReaderSize(body, 4*service.MaxCommandData), make([]byte, service.MaxCommandData)
			for ; ; after++ {
				chunk, err := service.ReadChunk(in, buffer)
				if errors.Is(err, io.EOF) {
					return nil
				} else if err == nil {
					err = use(chunk)
				}
				if err != nil {
					return err
				}
			}
		},
	}
	_, err := stream.once(ctx, c.from()[0])
	return after, err
}

// WriteCommandInput sends up to service.MaxTransfer bytes of input, which begin at the given offset of the whole input.
// It returns how much of its input the command has accepted.
func (c *Client) WriteCommandInput(ctx context.Context, environment, id string, offset int64, data []byte) (service.CommandInputProgress, error) {
	const timeout = 10 * time.Second
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var progress service.CommandInputProgress
	err := c.from()[0].call(ctx, request{
		method: http.MethodPost, path: below("environments", environment+"/commands/"+id) + "/input/raw?" + query("offset", number(offset)).Encode(),
		header: http.Header{"Content-Type": {"application/octet-stream"}}, stream: bytes.NewReader(data), size: int64(len(data)),
	}, &progress)
	return progress, err
}
