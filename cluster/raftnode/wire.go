// This file decodes the requests and errors of non-Raft RPCs between nodes (the control
// family). Other packages that register such RPCs use it too.

package raftnode

import (
	"errors"
	"sync"

	"github.com/fxamacker/cbor/v2"

	"github.com/forgeyard/forgeyard/cluster"
)

// ErrMalformed means that this Forgeyard version cannot decode a request from another node.
var ErrMalformed = &cluster.Error{Kind: cluster.IncompatibleVersion, Code: "FY-RAFT-010", Message: "the request cannot be read",
	Hint: "upgrade the older build"}

// requestMode returns the CBOR decoding mode for requests. It is built once and is safe for concurrent use.
var requestMode = sync.OnceValues(func() (cbor.DecMode, error) {
	return cbor.DecOptions{
		DupMapKey: cbor.DupMapKeyEnforcedAPF, IndefLength: cbor.IndefLengthForbidden, TagsMd: cbor.TagsForbidden,
		MaxNestedLevels: 8, MaxArrayElements: 256, MaxMapPairs: 256,
	}.DecMode()
})

// DecodeRequest decodes a CBOR request with limits on nesting and length, or returns ErrMalformed. The transport has
// already limited its size.
func DecodeRequest(body []byte, into any) error {
	mode, err := requestMode()
	if err == nil {
		err = mode.Unmarshal(body, into)
	}
	if err != nil {
		return ErrMalformed.Wrap(err, "")
	}
	return nil
}

// CallError converts the error of a failed call back to a cluster.Error with its kind and code. OutcomeUnknown is set
// if the call may have reached the peer.
func CallError(err error) error {
	var own *cluster.Error
	var wire interface {
		WireFields() (kind uint8, code, message, hint string, outcomeUnknown bool)
	}
	switch {
	case err == nil:
		return nil
	case errors.As(err, &own):
		return own
	case errors.As(err, &wire):
		e := cluster.FromWireFields(wire.WireFields())
		e.Err = err
		return e
	}
	return cluster.ErrTimeout.Wrap(err, "the peer did not answer")
}
