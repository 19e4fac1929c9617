// This test covers the size limits that are checked before a module is compiled.

package wasmhost

import (
	"encoding/binary"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/corpus"
)

func sized(content []byte) []byte {
	return append(binary.AppendUvarint(nil, uint64(len(content))), content...)
}

func withSection(id byte, entry []byte) []byte {
	return slices.Concat([]byte("\x00asm\x01\x00\x00\x00"), []byte{id}, sized(append([]byte{1}, entry...)))
}

func TestCostlyModulesAreRefusedBeforeCompiling(t *testing.T) {
	require.NoError(t, checkSizes(withSection(sectionCode, sized(make([]byte, maxFunctionBody)))))
	for cause, code := range map[string][]byte{
		"function 0 has 131073 bytes": withSection(sectionCode, sized(make([]byte, maxFunctionBody+1))),
		"more than 50000 locals":      withSection(sectionCode, sized([]byte{1, 0xff, 0xff, 0xff, 0x7f, 0x7f})),
		"tables have more than":       withSection(sectionTable, []byte{0x70, 0, 0xff, 0xff, 0xff, 0x7f}),
		"not a valid WebAssembly":     withSection(sectionCode, []byte{0x7f}),
		"not a valid":                 []byte("#!/bin/sh"),
	} {
		require.ErrorContains(t, checkSizes(code), cause)
	}
}

func FuzzCheckSizes(f *testing.F) {
	corpus.Add(f, "a function", withSection(sectionCode, sized([]byte{1, 2, 0x7f, 0x0b})))
	corpus.Add(f, "a table", withSection(sectionTable, []byte{0x70, 1, 1, 2}))
	corpus.Add(f, "many locals", withSection(sectionCode, sized([]byte{1, 0xff, 0xff, 0xff, 0x7f, 0x7f})))
	corpus.Add(f, "a body past the end", withSection(sectionCode, []byte{0x7f}))
	corpus.Add(f, "a custom section", withSection(0, []byte("x")))
	f.Fuzz(func(_ *testing.T, code []byte) { _ = checkSizes(code) })
}
