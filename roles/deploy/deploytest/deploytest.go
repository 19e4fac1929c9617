// Package deploytest makes tiny modules and bundles for tests. They load in about a millisecond, where a Go module takes seconds.
package deploytest

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
)

// Allow returns a value for the deploy.allow setting that permits the modules built by [Artifact].
func Allow() []string { return []string{bundle.AdmissionPrefix, bundle.HookPrefix} }

// VersionHook is the URL path of the hook in a bundle made by [Artifact]. The hook responds with the bundle's version.
const VersionHook = "/v1/hooks/version"

// Artifact returns a bundle with an admission module that admits everything, and a hook that answers with the given version.
func Artifact(version string) []byte {
	return Pack(map[string][]byte{
		"admission.all": Answering(`{}`),
		"hook.version":  Answering(fmt.Sprintf(`{"message":%q}`, version)),
	})
}

// Revision returns the revision that the fleet reports once the bundle is live.
func Revision(artifact []byte) string { return string(bundle.DigestOf(artifact)) }

// Pack makes a bundle of modules by name, without test vectors. It panics on a bad name or size.
func Pack(modules map[string][]byte) []byte {
	m := bundle.Manifest{
		Repository: "example.com/modules", SourceSHA: strings.Repeat("a1", 20), Toolchain: "prebuilt", ABI: wasmhost.ABI,
		Classification: bundle.Classification{Class: bundle.Direct},
	}
	for _, name := range slices.Sorted(maps.Keys(modules)) {
		m.Modules = append(m.Modules, bundle.Module{Name: name, Memory: 1 << 20, DeadlineMS: bundle.DefaultDeadline.Milliseconds()})
	}
	data, err := bundle.Write(m, modules)
	if err != nil {
		panic(err)
	}
	return data
}

// WebAssembly opcodes and types.
const (
	opUnreachable = 0x00
	opLoop        = 0x03
	opEnd         = 0x0b
	opBranch      = 0x0c
	opIf          = 0x04
	opCall        = 0x10
	opDrop        = 0x1a
	opLocalGet    = 0x20
	opLocalSet    = 0x21
	opI32Less     = 0x49
	opI32Add      = 0x6a
	opI32Const    = 0x41
	opI64Const    = 0x42
	typeNone      = 0x40
	typeFunction  = 0x60
	typeI64       = 0x7e
	typeI32       = 0x7f
)

// Answering is a module that gives every call the same answer, of less than 8 KiB.
func Answering(answer string) []byte {
	// The generated WebAssembly function must return address<<32 | length. The answer is stored at address
	// 0, so the value is just the length. It is encoded as a two-byte signed LEB128.
	return assemble(answer, opI64Const, byte(len(answer))|0x80, byte(len(answer)>>7))
}

// Trapping is a module that traps in every call.
func Trapping() []byte { return assemble("", opUnreachable) }

// Looping is a module whose calls never return.
func Looping() []byte { return assemble("", opLoop, typeNone, opBranch, 0, opEnd, opUnreachable) }

// Recursing returns a WebAssembly module that runs practically forever without using a loop: f(d) calls f(d+1) twice while d is below 60.
func Recursing() []byte {
	deeper := []byte{opI32Const, 0, opLocalGet, 1, opI32Const, 1, opI32Add, opCall, 1, opDrop}
	// The WebAssembly function's arguments are normally the address and the size of its input. Recursive calls pass the
	// address 0, and use the size for the depth d. A non-zero address thus marks the outermost call, which resets d to 0.
	return assemble("", slices.Concat(
		[]byte{opLocalGet, 0, opIf, typeNone, opI32Const, 0, opLocalSet, 1, opEnd},
		[]byte{opLocalGet, 1, opI32Const, 60, opI32Less, opIf, typeNone}, deeper, deeper, []byte{opEnd, opI64Const, 0},
	)...)
}

// assemble builds a WebAssembly module with 128 KiB of memory. The string "data" is placed at address 0, and the input buffer is at offset 8 KiB.
func assemble(data string, call ...byte) []byte {
	sized := func(parts ...[]byte) []byte {
		content := slices.Concat(parts...)
		return append(binary.AppendUvarint(nil, uint64(len(content))), content...)
	}
	section := func(id, count byte, parts ...[]byte) []byte {
		return append([]byte{id}, sized([]byte{count}, slices.Concat(parts...))...)
	}
	export := func(name string, kind, index byte) []byte { return append(sized([]byte(name)), kind, index) }
	return slices.Concat(
		[]byte("\x00asm\x01\x00\x00\x00"),
		section(1, 2, []byte{typeFunction, 1, typeI32, 1, typeI32}, []byte{typeFunction, 2, typeI32, typeI32, 1, typeI64}),
		section(3, 2, []byte{0, 1}),
		section(5, 1, []byte{0, 2}),
		section(7, 3, export("memory", 2, 0), export("forgeyard_alloc", 0, 0), export("forgeyard_call", 0, 1)),
		section(10, 2, sized([]byte{0, opI32Const, 0x80, 0xc0, 0x00, opEnd}), sized([]byte{0}, call, []byte{opEnd})),
		section(11, 1, []byte{0, opI32Const, 0, opEnd}, sized([]byte(data))),
	)
}
