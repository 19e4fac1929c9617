// This file encodes proposals as a version byte followed by canonical CBOR. The decoder accepts only the canonical
// form.

package fsm

import (
	"bytes"
	"fmt"

	"github.com/fxamacker/cbor/v2"
)

// CommandVersion is the version byte in front of every encoded proposal.
const CommandVersion byte = 1

var (
	encMode = mustEncMode()
	// The decoder's limits on nesting and size can be this low. No command has more than 16 fields, and
	// the most deeply nested value is a member's version range.
	commandMode = mustDecMode(4, 16, 16)
	// The limit on a list's length is MaxRemoved, because the ids of removed members are the longest list in a
	// snapshot.
	snapshotMode = mustDecMode(6, MaxRemoved, 32)
)

func mustEncMode() cbor.EncMode {
	opts := cbor.CoreDetEncOptions()
	opts.NilContainers = cbor.NilContainerAsEmpty // Equal states must have equal encodings.
	m, err := opts.EncMode()
	if err != nil {
		panic(err)
	}
	return m
}

func mustDecMode(depth, elements, pairs int) cbor.DecMode {
	m, err := cbor.DecOptions{
		DupMapKey:         cbor.DupMapKeyEnforcedAPF,
		IndefLength:       cbor.IndefLengthForbidden,
		TagsMd:            cbor.TagsForbidden,
		ExtraReturnErrors: cbor.ExtraDecErrorUnknownField,
		UTF8:              cbor.UTF8RejectInvalid,
		MaxNestedLevels:   depth,
		MaxArrayElements:  elements,
		MaxMapPairs:       pairs,
	}.DecMode()
	if err != nil {
		panic(err)
	}
	return m
}

// envelope is the CBOR array that follows the version byte.
type envelope struct {
	_       struct{} `cbor:",toarray"`
	Kind    CommandKind
	Request RequestID
	Body    cbor.RawMessage
}

// EncodeProposal encodes a proposal as CommandVersion followed by [kind, request, body] in core-deterministic CBOR. It
// returns an error for a proposal that Apply would reject in any state, and ErrTooLarge if the result exceeds
// MaxCommand bytes.
func EncodeProposal(p Proposal) ([]byte, error) {
	if err := p.check(); err != nil {
		return nil, err
	}
	raw, err := encMode.Marshal(p.Command)
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", p.Command.Kind(), err)
	}
	env, err := encMode.Marshal(envelope{Kind: p.Command.Kind(), Request: p.Request, Body: raw})
	if err != nil {
		return nil, fmt.Errorf("encode %s: %w", p.Command.Kind(), err)
	}
	if len(env)+1 > MaxCommand {
		return nil, fmt.Errorf("the command %s has %d bytes; the limit is %d: %w", p.Command.Kind(), len(env)+1, MaxCommand, ErrTooLarge)
	}
	return append([]byte{CommandVersion}, env...), nil
}

// DecodeProposal is the inverse of EncodeProposal. It returns ErrIncompatible for an unknown version or kind, and ErrTooLarge
// for more than MaxCommand bytes. It returns ErrMalformed unless the input is byte for byte what EncodeProposal would produce.
func DecodeProposal(data []byte) (Proposal, error) {
	if len(data) > MaxCommand {
		return Proposal{}, fmt.Errorf("the command has %d bytes; the limit is %d: %w", len(data), MaxCommand, ErrTooLarge)
	}
	if len(data) == 0 {
		return Proposal{}, fmt.Errorf("empty command: %w", ErrMalformed)
	}
	if data[0] != CommandVersion {
		return Proposal{}, fmt.Errorf("the command has version %d, but this binary supports version %d: %w", data[0], CommandVersion, ErrIncompatible)
	}
	var env envelope
	if err := commandMode.Unmarshal(data[1:], &env); err != nil {
		return Proposal{}, fmt.Errorf("command envelope: %w: %w", ErrMalformed, err)
	}
	cmd, err := decodeCommand(env.Kind, env.Body)
	if err != nil {
		return Proposal{}, err
	}
	p := Proposal{Request: env.Request, Command: cmd}
	// Require the canonical encoding, so that each proposal has only one. This also rejects what a lenient decoder
	// would accept: missing fields, overlong integers and ids of the wrong length.
	again, err := EncodeProposal(p)
	if err != nil {
		return Proposal{}, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if !bytes.Equal(again, data) {
		return Proposal{}, fmt.Errorf("%s is not in canonical form: %w", env.Kind, ErrMalformed)
	}
	return p, nil
}

func decodeCommand(kind CommandKind, body []byte) (Command, error) {
	switch kind {
	case KindInitCluster:
		return decodeAs[InitCluster](body)
	case KindAddLearner:
		return decodeAs[AddLearner](body)
	case KindPromoteVoter:
		return decodeAs[PromoteVoter](body)
	case KindRemoveMember:
		return decodeAs[RemoveMember](body)
	case KindUpdateMember:
		return decodeAs[UpdateMember](body)
	case KindAssignRole:
		return decodeAs[AssignRole](body)
	case KindBumpEpoch:
		return decodeAs[BumpEpoch](body)
	case KindReleaseRole:
		return decodeAs[ReleaseRole](body)
	case KindSetMaintenance:
		return decodeAs[SetMaintenance](body)
	case KindStartExclusive:
		return decodeAs[StartExclusiveOperation](body)
	case KindCompleteExclusive:
		return decodeAs[CompleteExclusiveOperation](body)
	case KindActivateFeature:
		return decodeAs[ActivateFeature](body)
	case KindDeclareMaintenance:
		return decodeAs[DeclareMaintenance](body)
	case KindRevokeCertificate:
		return decodeAs[RevokeCertificate](body)
	case KindRotateAuthority:
		return decodeAs[RotateAuthority](body)
	case KindRaiseGeneration:
		return decodeAs[RaiseGeneration](body)
	case KindAddServiceToken:
		return decodeAs[AddServiceToken](body)
	case KindRemoveServiceToken:
		return decodeAs[RemoveServiceToken](body)
	case KindSetCutoff:
		return decodeAs[SetCutoff](body)
	}
	return nil, fmt.Errorf("command kind %d: %w", uint8(kind), ErrIncompatible)
}

func decodeAs[C Command](body []byte) (Command, error) {
	var c C
	if err := commandMode.Unmarshal(body, &c); err != nil {
		return nil, fmt.Errorf("%s: %w: %w", c.Kind(), ErrMalformed, err)
	}
	return c, nil
}
