// This file carries the deployment coordinator's calls to the participants, which run on every daemon. It uses QUIC, or a direct call for the local node.

package deploy

import (
	"context"
	"errors"
	"time"

	"github.com/fxamacker/cbor/v2"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/coordinator"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/participant"
	"github.com/forgeyard/forgeyard/transport"
)

func (s *System) serve() {
	if s.cfg.Endpoint == nil {
		return
	}
	for _, m := range participant.Methods() {
		s.cfg.Endpoint.Handle(transport.FamilyDeploy, string(m), func(ctx context.Context, from transport.Peer, body []byte) (any, error) {
			var r participant.Request
			if err := cbor.Unmarshal(body, &r); err != nil {
				return nil, participant.ErrRefused.Wrap(err, "the request is malformed")
			}
			return s.handle(ctx, participant.Caller{Node: from.Node(), Incarnation: from.Hello.Incarnation}, m, r)
		})
	}
}

func (s *System) handle(ctx context.Context, from participant.Caller, m participant.Method, r participant.Request) (reply participant.Reply, err error) {
	if m == participant.Inspect {
		defer func() { s.describeProcess(ctx, &reply.Report) }()
	}
	if s.cfg.Intercept == nil {
		return s.node.Handle(ctx, from, m, r)
	}
	err = s.cfg.Intercept(ctx, m, func() (err error) {
		reply, err = s.node.Handle(ctx, from, m, r)
		return err
	})
	return reply, err
}

func (s *System) call(ctx context.Context, to fsm.NodeID, m participant.Method, r participant.Request) (reply participant.Reply, err error) {
	if self := s.cfg.Coordination.Self(); to == self.Node {
		return s.handle(ctx, participant.Caller{Node: self.Node, Incarnation: self.Incarnation}, m, r)
	}
	if s.cfg.Endpoint == nil {
		return reply, errors.New("a standalone daemon has no peers")
	}
	for again := true; again; {
		began := time.Now()
		err = s.cfg.Endpoint.Call(ctx, to, transport.FamilyDeploy, string(m), r, &reply)
		// Retry a Stage call that timed out, because the transport's timeout is much shorter than
		// deploy.stage_timeout. The node keeps compiling, and the next call waits for the same result.
		again = err != nil && m == participant.Stage && ctx.Err() == nil && time.Since(began) > transport.MaxCallTimeout-time.Second
	}
	var answered *transport.WireError
	var failed *transport.Error
	switch {
	case errors.As(err, &answered):
		err = cluster.FromWireFields(answered.WireFields())
	case errors.As(err, &failed) && (failed.Code == transport.CodeNoHandler || failed.Code == transport.CodeUnknownFamily):
		err = coordinator.ErrNoParticipant
	}
	return reply, err
}
