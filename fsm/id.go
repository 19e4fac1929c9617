// This file defines four kinds of ULID as distinct types, so that they cannot be confused.

package fsm

import (
	"bytes"
	"fmt"

	"github.com/oklog/ulid/v2"
)

// ClusterID permanently identifies a cluster. It is created once, at bootstrap.
type ClusterID ulid.ULID

// NodeID permanently identifies a daemon. It is stored on disk, never derived from a hostname, and never reused after
// the node has been removed.
type NodeID ulid.ULID

// IncarnationID identifies one process of a node. Every start generates a new one, so a restarted process inherits no
// roles.
type IncarnationID ulid.ULID

// RequestID identifies a proposal, so that a retry after an unknown outcome returns the original result instead of
// being applied twice.
type RequestID ulid.ULID

// ParseClusterID parses the 26-character text form. It rejects the zero id.
func ParseClusterID(s string) (ClusterID, error) { return parseID[ClusterID]("cluster id", s) }

// ParseNodeID parses the 26-character text form. It rejects the zero id.
func ParseNodeID(s string) (NodeID, error) { return parseID[NodeID]("node id", s) }

// ParseIncarnationID parses the 26-character text form. It rejects the zero id.
func ParseIncarnationID(s string) (IncarnationID, error) {
	return parseID[IncarnationID]("incarnation id", s)
}

// ParseRequestID parses the 26-character text form. It rejects the zero id.
func ParseRequestID(s string) (RequestID, error) { return parseID[RequestID]("request id", s) }

func parseID[T ~[16]byte](what, s string) (T, error) {
	u, err := ulid.ParseStrict(s)
	if err != nil {
		return T{}, fmt.Errorf("%s %q: %w", what, s, err)
	}
	if u.IsZero() {
		return T{}, fmt.Errorf("%s %q: the id must not be zero", what, s)
	}
	return T(u), nil
}

func (id ClusterID) String() string     { return ulid.ULID(id).String() }
func (id NodeID) String() string        { return ulid.ULID(id).String() }
func (id IncarnationID) String() string { return ulid.ULID(id).String() }
func (id RequestID) String() string     { return ulid.ULID(id).String() }

// IsZero reports whether the id is unset.
func (id ClusterID) IsZero() bool { return id == ClusterID{} }

// IsZero reports whether the id is unset.
func (id NodeID) IsZero() bool { return id == NodeID{} }

// IsZero reports whether the id is unset.
func (id IncarnationID) IsZero() bool { return id == IncarnationID{} }

// IsZero reports whether the id is unset.
func (id RequestID) IsZero() bool { return id == RequestID{} }

// Compare orders node ids by their bytes, which is the order of the text form.
func (id NodeID) Compare(other NodeID) int { return bytes.Compare(id[:], other[:]) }

// MarshalText returns the 26-character text form.
func (id ClusterID) MarshalText() ([]byte, error) { return ulid.ULID(id).MarshalText() }

// MarshalText returns the 26-character text form.
func (id NodeID) MarshalText() ([]byte, error) { return ulid.ULID(id).MarshalText() }

// MarshalText returns the 26-character text form.
func (id IncarnationID) MarshalText() ([]byte, error) { return ulid.ULID(id).MarshalText() }

// MarshalText returns the 26-character text form.
func (id RequestID) MarshalText() ([]byte, error) { return ulid.ULID(id).MarshalText() }

// UnmarshalText parses the 26-character text form. Empty text gives the zero id.
func (id *ClusterID) UnmarshalText(b []byte) error { return unmarshalID(id, b, ParseClusterID) }

// UnmarshalText parses the 26-character text form. Empty text gives the zero id.
func (id *NodeID) UnmarshalText(b []byte) error { return unmarshalID(id, b, ParseNodeID) }

// UnmarshalText parses the 26-character text form. Empty text gives the zero id.
func (id *IncarnationID) UnmarshalText(b []byte) error { return unmarshalID(id, b, ParseIncarnationID) }

// UnmarshalText parses the 26-character text form. Empty text gives the zero id.
func (id *RequestID) UnmarshalText(b []byte) error { return unmarshalID(id, b, ParseRequestID) }

func unmarshalID[T ~[16]byte](dst *T, b []byte, parse func(string) (T, error)) error {
	if len(b) == 0 || string(b) == (ulid.ULID{}).String() {
		*dst = T{}
		return nil
	}
	id, err := parse(string(b))
	if err == nil {
		*dst = id
	}
	return err
}
