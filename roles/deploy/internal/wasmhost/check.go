// This file checks a module's size limits before it is compiled, and its imports and exports afterwards.

package wasmhost

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
)

// These are the names that a policy module exports.
const (
	exportAlloc      = "forgeyard_alloc" // takes a size, and returns the address of a buffer for the input
	exportCall       = "forgeyard_call"  // takes the input's address and size, and returns the answer's address<<32 | size
	exportInitialize = "_initialize"     // optional
	exportMemory     = "memory"
)

// These limits bound the cost of compiling one function. The compiler cannot be interrupted inside
// a function, and its memory use grows faster than the function's size.
const (
	maxFunctionBody = 128 << 10 // the maximum size of a function, in bytes
	maxLocals       = 50_000    // the maximum number of local variables in a function
	maxTableEntries = 1 << 20
)

// allowedImports are the WASI functions that language runtimes need to start and to report a panic.
var allowedImports = map[string]string{
	"args_get": "i32 i32 -> i32", "args_sizes_get": "i32 i32 -> i32",
	"environ_get": "i32 i32 -> i32", "environ_sizes_get": "i32 i32 -> i32",
	"clock_time_get": "i32 i64 i32 -> i32", "random_get": "i32 i32 -> i32",
	"poll_oneoff": "i32 i32 i32 i32 -> i32", "sched_yield": " -> i32", "proc_exit": "i32 -> ",
	"fd_write": "i32 i32 i32 i32 -> i32", "fd_read": "i32 i32 i32 i32 -> i32", "fd_close": "i32 -> i32",
	"fd_fdstat_get": "i32 i32 -> i32", "fd_fdstat_set_flags": "i32 i32 -> i32",
	"fd_prestat_get": "i32 i32 -> i32", "fd_prestat_dir_name": "i32 i32 i32 -> i32",
}

func checkInterface(m wazero.CompiledModule) error {
	for _, f := range m.ImportedFunctions() {
		from, name, _ := f.Import()
		if from != wasi_snapshot_preview1.ModuleName || allowedImports[name] != signature(f) {
			return fmt.Errorf("it imports %.40s.%.40s (%s), which the host does not offer: modules have no files or network", from, name, signature(f))
		}
	}
	for _, want := range [][2]string{{exportCall, "i32 i32 -> i64"}, {exportAlloc, "i32 -> i32"}} {
		if f := m.ExportedFunctions()[want[0]]; f == nil || signature(f) != want[1] {
			return fmt.Errorf("it does not export %s (%s); a Go module gets it by importing the guest package", want[0], want[1])
		}
	}
	if m.ExportedMemories()[exportMemory] == nil {
		return fmt.Errorf("it does not export %s", exportMemory)
	}
	return nil
}

func signature(f api.FunctionDefinition) string {
	names := func(types []api.ValueType) string {
		var out []string
		for _, t := range types {
			out = append(out, api.ValueTypeName(t))
		}
		return strings.Join(out, " ")
	}
	return names(f.ParamTypes()) + " -> " + names(f.ResultTypes())
}

// These are the WebAssembly sections that checkSizes inspects.
const (
	sectionTable = 4
	sectionCode  = 10
)

var errMalformed = errors.New("it is not a valid WebAssembly module")

// checkSizes parses just enough of the WebAssembly binary to reject a module that would be too costly to compile.
func checkSizes(code []byte) error {
	rest, ok := bytes.CutPrefix(code, []byte("\x00asm\x01\x00\x00\x00"))
	if !ok {
		return errMalformed
	}
	for r := (&reader{rest: rest}); len(r.rest) > 0; {
		id := r.number()
		section := r.sized()
		var err error
		switch id {
		case sectionTable:
			err = checkTables(section)
		case sectionCode:
			err = checkFunctions(section)
		}
		switch {
		case err != nil:
			return err
		case r.short || section.short:
			return errMalformed
		}
	}
	return nil
}

func checkTables(r *reader) error {
	var entries uint64
	for n := r.number(); n > 0 && !r.short; n-- {
		r.number() // Skip the element type.
		bounded := r.number()&1 != 0
		if entries += r.number(); entries > maxTableEntries {
			return fmt.Errorf("its tables have more than %d entries", maxTableEntries)
		}
		if bounded {
			r.number()
		}
	}
	return nil
}

func checkFunctions(r *reader) error {
	for i, n := uint64(0), r.number(); i < n && !r.short; i++ {
		body := r.sized()
		if len(body.rest) > maxFunctionBody {
			return fmt.Errorf("function %d has %d bytes; the limit is %d", i, len(body.rest), maxFunctionBody)
		}
		var locals uint64
		for groups := body.number(); groups > 0 && !body.short; groups-- {
			if locals += body.number(); locals > maxLocals {
				return fmt.Errorf("function %d has more than %d locals", i, maxLocals)
			}
			body.number() // Skip the type of these locals.
		}
	}
	return nil
}

// reader reads LEB128 numbers. After the first error it sets the field "short" and returns zeros.
type reader struct {
	rest  []byte
	short bool
}

func (r *reader) number() uint64 {
	value, n := binary.Uvarint(r.rest)
	if n <= 0 || value >= 1<<32 {
		r.rest, r.short = nil, true
		return 0
	}
	r.rest = r.rest[n:]
	return value
}

// sized reads a length and returns a reader of that many bytes.
func (r *reader) sized() *reader {
	size := r.number()
	if size > uint64(len(r.rest)) {
		r.rest, r.short, size = nil, true, 0
	}
	part := &reader{rest: r.rest[:size]}
	r.rest = r.rest[size:]
	return part
}
