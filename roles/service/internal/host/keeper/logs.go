// This file answers the daemons' requests for logs.

package keeper

import (
	"context"
	"errors"
	"io"

	"github.com/klauspost/compress/s2"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/output"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// maxSearches is how many searches of logs run at once, so that readers cannot starve the services of CPU.
const maxSearches = 2

func (e *environment) logOf(q model.LogQuery) *output.Log {
	if q.Requests {
		return e.requests
	}
	return e.output
}

func (s server) logs(ctx context.Context, environment string, r wire.LogRequest) wire.Answer {
	e := s.environments.find(environment)
	var page output.Page
	var err error
	switch {
	case e == nil:
		return unknownEnvironment(environment)
	case r.Query == nil:
		page, err = e.output.Read(r.Lines, r.After)
	case r.Wait:
		ctx, cancel := context.WithTimeout(ctx, wire.LogWait)
		defer cancel()
		page = output.Page{Next: r.After, More: e.logOf(*r.Query).Await(ctx, r.After)}
	default:
		page, err = s.search(ctx, e, r, wire.MaxLogBytes)
	}
	if err != nil {
		return wire.Answer{Error: err.Error()}
	}
	return wire.Answer{Text: page.Text, Next: page.Next, Paged: r.Query != nil, More: page.More, Note: page.Note}
}

func (s server) search(ctx context.Context, e *environment, r wire.LogRequest, pageSize int) (output.Page, error) {
	select {
	case s.searching <- struct{}{}:
		defer func() { <-s.searching }()
		return e.logOf(*r.Query).SearchUpTo(pageSize, *r.Query, r.Lines, r.After)
	case <-ctx.Done():
		return output.Page{}, ctx.Err()
	}
}

// sendLog writes the remaining pages of a search. Compressing a log costs less than carrying it over QUIC.
func (s server) sendLog(ctx context.Context, e *environment, request wire.EncodedRequest, to io.Writer) error {
	r, isLog := request.Decode().(wire.LogRequest)
	if !isLog || r.Query == nil {
		return errors.New("the transfer has no search")
	}
	compressed := s2.NewWriter(to, s2.WriterConcurrency(1))
	for {
		page, err := s.search(ctx, e, r, model.MaxLogPage)
		if err == nil {
			sent := model.HostLog{Text: page.Text, Next: page.Next, More: page.More, Note: page.Note}
			_, err = sent.WriteTo(compressed)
		}
		if err == nil {
			err = compressed.Flush()
		}
		if err != nil || !page.More {
			return err
		}
		r.After = page.Next
	}
}
