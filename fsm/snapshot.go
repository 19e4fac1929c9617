// This file encodes snapshots, which hold the whole state and its log position with a version and a checksum.

package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
)

// A snapshot has this layout:
//
//	magic "FYSN" | format u8 | schema u32 | SHA-256 of all the rest | payload
//
// Integers are big-endian, and the payload is {1: position, 2: state} in core-deterministic CBOR. The versions are in
// the header, so a build that cannot decode the payload can still report which version it found.
const (
	snapshotMagic       = "FYSN"
	snapshotFormat byte = 1

	snapshotVersions = len(snapshotMagic) + 1 + 4
	snapshotHeader   = snapshotVersions + sha256.Size
)

type snapshot struct {
	At    entry `cbor:"1,keyasint"`
	State body  `cbor:"2,keyasint"`
}

// EncodeSnapshot encodes the state and its log position. It returns ErrTooLarge if the result exceeds MaxSnapshot.
func (s *State) EncodeSnapshot() ([]byte, error) {
	payload, err := encMode.Marshal(snapshot{At: s.at, State: s.body})
	if err != nil {
		return nil, fmt.Errorf("encode snapshot: %w", err)
	}
	return seal(s.body.Schema, payload)
}

// DecodeSnapshot is the inverse of EncodeSnapshot. It returns ErrTooLarge for more than MaxSnapshot bytes,
// ErrIncompatible for an unknown format or schema, ErrIntegrity if the checksum does not match, and ErrMalformed if the
// content violates an invariant of State.
func DecodeSnapshot(data []byte) (*State, error) {
	payload, err := unseal(data)
	if err != nil {
		return nil, err
	}
	var snap snapshot
	if err := snapshotMode.Unmarshal(payload, &snap); err != nil {
		return nil, fmt.Errorf("snapshot: %w: %w", ErrMalformed, err)
	}
	if err := snap.State.checkInvariants(); err != nil {
		return nil, fmt.Errorf("snapshot: %w: %w", ErrMalformed, err)
	}
	s := &State{body: snap.State, at: snap.At}
	again, err := s.EncodeSnapshot()
	if err != nil {
		return nil, err
	}
	if !bytes.Equal(again, data) {
		return nil, fmt.Errorf("snapshot is not in canonical form: %w", ErrMalformed)
	}
	return s, nil
}

func seal(schema uint32, payload []byte) ([]byte, error) {
	if n := snapshotHeader + len(payload); n > MaxSnapshot {
		return nil, fmt.Errorf("the snapshot has %d bytes; the limit is %d: %w", n, MaxSnapshot, ErrTooLarge)
	}
	out := make([]byte, 0, snapshotHeader+len(payload))
	out = append(out, snapshotMagic...)
	out = append(out, snapshotFormat)
	out = binary.BigEndian.AppendUint32(out, schema)
	sum := checksum(out, payload)
	out = append(out, sum[:]...)
	return append(out, payload...), nil
}

func unseal(data []byte) ([]byte, error) {
	if len(data) > MaxSnapshot {
		return nil, fmt.Errorf("the snapshot has %d bytes; the limit is %d: %w", len(data), MaxSnapshot, ErrTooLarge)
	}
	if len(data) < snapshotHeader || string(data[:len(snapshotMagic)]) != snapshotMagic {
		return nil, fmt.Errorf("snapshot header: %w", ErrMalformed)
	}
	versions, payload := data[:snapshotVersions], data[snapshotHeader:]
	if sum := checksum(versions, payload); !bytes.Equal(sum[:], data[snapshotVersions:snapshotHeader]) {
		return nil, fmt.Errorf("snapshot: %w", ErrIntegrity)
	}
	format := versions[len(snapshotMagic)]
	schema := binary.BigEndian.Uint32(versions[len(snapshotMagic)+1:])
	if format != snapshotFormat || schema < SchemaVersion || schema > schemaFeature3 {
		return nil, fmt.Errorf("the snapshot has format %d and schema %d, but this binary supports format %d and schemas up to %d: %w",
			format, schema, snapshotFormat, schemaFeature3, ErrIncompatible)
	}
	return payload, nil
}

func checksum(versions, payload []byte) [sha256.Size]byte {
	h := sha256.New()
	h.Write(versions)
	h.Write(payload)
	return [sha256.Size]byte(h.Sum(nil))
}

// encodeBody encodes the state without its log position. It cannot fail, because the state holds only integers, byte arrays and validated text.
func encodeBody(b body) []byte {
	out, err := encMode.Marshal(b)
	if err != nil {
		panic(fmt.Sprintf("encode coordination state: %v", err))
	}
	return out
}
