// This file encodes messages as CBOR with strict limits. Only Raft's messages use another encoding.

package transport

import "github.com/fxamacker/cbor/v2"

// codec encodes deterministically, and decodes with limits on size and nesting. It ignores unknown
// fields, so that a newer Forgeyard version may add some.
type codec struct {
	enc cbor.EncMode
	dec cbor.DecMode
}

func newCodec() (*codec, error) {
	enc, err := cbor.CoreDetEncOptions().EncMode()
	if err != nil {
		return nil, err
	}
	dec, err := cbor.DecOptions{
		DupMapKey:        cbor.DupMapKeyEnforcedAPF,
		IndefLength:      cbor.IndefLengthForbidden,
		TagsMd:           cbor.TagsForbidden,
		MaxNestedLevels:  16,
		MaxArrayElements: 64 << 10,
		MaxMapPairs:      64 << 10,
	}.DecMode()
	if err != nil {
		return nil, err
	}
	return &codec{enc: enc, dec: dec}, nil
}

// encode returns the CBOR encoding of v. A nil v is encoded as zero bytes.
func (c *codec) encode(v any) ([]byte, error) {
	if v == nil {
		return nil, nil
	}
	return c.enc.Marshal(v)
}

// decode decodes b into v. If v is nil, it ignores b.
func (c *codec) decode(b []byte, v any) error {
	if v == nil {
		return nil
	}
	if err := c.dec.Unmarshal(b, v); err != nil {
		return &Error{Code: CodeMalformed, Err: err}
	}
	return nil
}
