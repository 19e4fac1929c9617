// This file sends requests to a host: to read logs, to check secrets, to look up an image, or to access a command's input
// and output. Each request goes through the daemon to which the host is connected.

package gateway

import (
	"context"
	"errors"

	"github.com/fxamacker/cbor/v2"

	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/store"
	"github.com/forgeyard/forgeyard/transport"
)

const methodLogs = "service.logs"

// hostRequest is a request for a host that one daemon forwards to another.
type hostRequest struct {
	Host string
	wire.EncodedRequest
}

// hostReply carries a host's reply from one daemon to another.
type hostReply struct {
	model.HostLog
	Stream *wire.StreamAnswer `cbor:",omitempty"`
}

var errNotConnected = errors.New("the host is not connected")

// Logs returns the last lines of an environment's log on a host. If the parameter after is the Next cursor
// of an earlier result, it continues from there. If query is not nil, it returns a page of matching lines.
func (g *Gateway) Logs(ctx context.Context, host model.Host, environment string, query *model.LogQuery, lines int, after string) model.HostLog {
	return g.route(ctx, host, environment, wire.LogRequest{Query: query, Lines: lines, After: after}).HostLog
}

// logEnd identifies the end of one log on one host.
type logEnd struct {
	host, node, environment, after string
	requests                       bool
}

// logWait is a request with wire.LogRequest.Wait that the followers of a log share.
type logWait struct {
	done    chan struct{}
	mayHave bool // valid once done
}

// AwaitLog reports whether a log may have lines behind the cursor `after`. It waits for up to wire.LogWait. The
// followers of one log share one request, because each occupies a stream to the host's daemon.
func (g *Gateway) AwaitLog(ctx context.Context, host model.Host, environment string, requests bool, after string) bool {
	end, own := logEnd{host.Name, host.Node, environment, after, requests}, &logWait{done: make(chan struct{})}
	if found, isShared := g.logWaits.LoadOrStore(end, own); isShared {
		select {
		case <-found.(*logWait).done:
			return found.(*logWait).mayHave
		case <-ctx.Done():
			return true
		}
	}
	defer close(own.done)
	defer g.logWaits.Delete(end)
	ctx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	r := wire.LogRequest{Query: &model.LogQuery{Requests: requests}, After: after, Wait: true}
	answer := g.route(ctx, host, environment, r)
	own.mayHave = answer.More || answer.Next != after
	return own.mayHave
}

// Stream exchanges input or output with a command of `env exec`.
func (g *Gateway) Stream(ctx context.Context, host model.Host, environment string, r wire.StreamRequest) (wire.StreamAnswer, error) {
	reply := g.route(ctx, host, environment, r)
	if reply.Stream == nil {
		return wire.StreamAnswer{}, errors.New(reply.Error)
	}
	return *reply.Stream, nil
}

// CheckSecrets asks a host whether it can provide the named secrets to an environment. The result has one line for each
// secret that is unavailable.
func (g *Gateway) CheckSecrets(ctx context.Context, host model.Host, environment string, names []string) model.HostLog {
	return g.route(ctx, host, environment, wire.SecretCheck{Names: names}).HostLog
}

// LookUpImage begins or continues a lookup on a host.
func (g *Gateway) LookUpImage(ctx context.Context, host model.Host, environment string, r wire.ImageLookup) model.HostLog {
	return g.route(ctx, host, environment, r).HostLog
}

// route sends a request to a host through the daemon that the host is connected to, and returns the reply.
func (g *Gateway) route(ctx context.Context, host model.Host, environment string, r wire.Request) hostReply {
	question := hostRequest{host.Name, r.Encode(environment)}
	log := hostReply{HostLog: model.HostLog{Host: host.Name}}
	node, err := fsm.ParseNodeID(host.Node)
	switch {
	case err != nil:
		err = errNotConnected
	case node == g.Node || g.Peers == nil:
		return g.ask(ctx, question)
	default:
		err = g.Peers.Call(ctx, node, transport.FamilyControl, methodLogs, question, &log)
	}
	if err != nil {
		log.Error = err.Error()
	}
	return log
}

func (g *Gateway) serveLogs(ctx context.Context, _ transport.Peer, body []byte) (any, error) {
	var question hostRequest
	if err := cbor.Unmarshal(body, &question); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, frameTimeout)
	defer cancel()
	return g.ask(ctx, question), nil
}

func (g *Gateway) ask(ctx context.Context, q hostRequest) hostReply {
	answers := make(chan wire.Answer, 1)
	g.mu.Lock()
	l := g.links[q.Host]
	if l == nil {
		g.mu.Unlock()
		return hostReply{HostLog: model.HostLog{Host: q.Host, Error: errNotConnected.Error()}}
	}
	l.lastAsk++
	id := l.lastAsk
	l.asked[id] = answers
	l.send(wire.ToHost{Question: &wire.Question{ID: id, EncodedRequest: q.EncodedRequest}})
	g.mu.Unlock()
	select {
	case answer := <-answers:
		log := model.HostLog{
			Host: q.Host, Text: store.Text(answer.Text, 2*wire.MaxLogBytes), Error: store.Text(answer.Error, maxText), Next: store.Text(answer.Next, 64),
			Paged: answer.Paged, More: answer.More, Note: store.Text(answer.Note, maxText),
		}
		return hostReply{log, answer.Stream}
	case <-ctx.Done():
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(l.asked, id)
		return hostReply{HostLog: model.HostLog{Host: q.Host, Error: "the host did not answer in time"}}
	}
}
