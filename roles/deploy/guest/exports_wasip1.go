// This file exports the two WebAssembly functions that the daemon calls.

package guest

import "unsafe"

// These buffers are package-level variables, so that the garbage collector does not free them while the daemon uses them.
var input, output []byte

//go:wasmexport forgeyard_alloc
func alloc(size uint32) unsafe.Pointer {
	input = make([]byte, size)
	return unsafe.Pointer(unsafe.SliceData(input))
}

//go:wasmexport forgeyard_call
func call(_, size uint32) uint64 {
	output = Call(input[:size])
	return uint64(uintptr(unsafe.Pointer(unsafe.SliceData(output))))<<32 | uint64(len(output))
}
