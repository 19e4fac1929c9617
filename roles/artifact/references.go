// This file implements a compact set of referenced digests, which scales to millions.

package artifact

import (
	"encoding/binary"
	"slices"

	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// references is the set of blobs that are in use. It stores only the first eight bytes of each digest.
// A collision can keep an unused blob from being deleted, but never causes a used blob to be deleted.
type references struct{ keys []uint64 }

func key(d model.Digest) uint64 { return binary.BigEndian.Uint64(d[:]) }

func (r *references) add(d model.Digest) { r.keys = append(r.keys, key(d)) }

// seal sorts the set. It must be called after the last call of the method "add", and before the first call of "has".
func (r *references) seal() {
	slices.Sort(r.keys)
	r.keys = slices.Compact(r.keys)
}

func (r *references) has(d model.Digest) bool {
	_, found := slices.BinarySearch(r.keys, key(d))
	return found
}
