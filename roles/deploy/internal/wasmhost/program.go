// This file runs one compiled module inside a worker.

package wasmhost

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"strings"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"
)

const (
	pageSize  = 64 << 10
	maxAnswer = 1 << 20 // the maximum size of a module's answer, in bytes
	maxStderr = 512     // how many bytes of standard error are kept to explain a trap
)

type program struct {
	cache    wazero.CompilationCache // nil if there is no cache
	runtime  wazero.Runtime          // one for each module, because the memory limit belongs to the runtime
	compiled wazero.CompiledModule
	limit    int64 // the module's memory limit, in bytes

	instance      api.Module // nil until it is started, and after it is discarded
	alloc, handle api.Function
	startSize     int64 // the initial size of the instance's memory
	stderr        headWriter
}

// compile compiles a module without running any of its code. It takes ownership of cache, which may be nil.
func compile(ctx context.Context, code []byte, memory int64, cache wazero.CompilationCache) (_ *program, err error) {
	cfg := wazero.NewRuntimeConfig().WithMemoryLimitPages(uint32(memory / pageSize)).WithDebugInfoEnabled(false).WithCompilationCache(cache)
	p := &program{cache: cache, runtime: wazero.NewRuntimeWithConfig(ctx, cfg), limit: memory}
	defer func() {
		if err != nil {
			p.close()
		}
	}()
	if p.compiled, err = p.runtime.CompileModule(experimental.WithCompilationWorkers(ctx, min(runtime.GOMAXPROCS(0), 4)), code); err != nil {
		return nil, fmt.Errorf("it does not compile: %w", err)
	}
	if err := checkInterface(p.compiled); err != nil {
		return nil, err
	}
	if len(p.compiled.ImportedFunctions()) > 0 {
		if _, err := wasi_snapshot_preview1.Instantiate(ctx, p.runtime); err != nil {
			return nil, err
		}
	}
	return p, nil
}

func (p *program) stage() stage {
	switch {
	case p == nil:
		return absent
	case p.instance == nil:
		return compiled
	}
	return started
}

// start instantiates the module. wazero's defaults give it no files, sockets or environment, and a fake clock and
// random source.
func (p *program) start(ctx context.Context) error {
	p.stderr = nil
	in, err := p.runtime.InstantiateModule(ctx, p.compiled, wazero.NewModuleConfig().WithName("").WithStartFunctions(exportInitialize).WithStderr(&p.stderr))
	if err != nil {
		return p.explain(err)
	}
	p.instance, p.alloc, p.handle, p.startSize = in, in.ExportedFunction(exportAlloc), in.ExportedFunction(exportCall), int64(in.Memory().Size())
	return nil
}

func (p *program) call(ctx context.Context, input []byte) ([]byte, error) {
	output, err := p.exchange(ctx, input)
	// Discard the instance after a trap, which leaves its memory in an unknown state. Also discard it once it has used
	// a quarter of its memory headroom. WebAssembly memory never shrinks, so a later call could otherwise run out.
	if err != nil || p.instance.IsClosed() || int64(p.instance.Memory().Size())-p.startSize > (p.limit-p.startSize)/4 {
		_ = p.instance.Close(ctx) // This cannot fail, because the instance has no open files.
		p.instance, p.alloc, p.handle = nil, nil, nil
	}
	if err != nil {
		return nil, p.explain(err)
	}
	return output, nil
}

func (p *program) exchange(ctx context.Context, input []byte) ([]byte, error) {
	p.stderr = nil
	at, err := p.alloc.Call(ctx, uint64(len(input)))
	if err != nil {
		return nil, err
	}
	memory := p.instance.Memory()
	if !memory.Write(uint32(at[0]), input) {
		return nil, fmt.Errorf("%s could not allocate %d bytes", exportAlloc, len(input))
	}
	result, err := p.handle.Call(ctx, at[0], uint64(len(input)))
	if err != nil {
		return nil, err
	}
	output, ok := memory.Read(uint32(result[0]>>32), uint32(result[0]))
	if !ok || len(output) > maxAnswer {
		return nil, fmt.Errorf("its answer lies outside its memory or is larger than %d bytes", maxAnswer)
	}
	return bytes.Clone(output), nil
}

// explain shortens wazero's error, which carries a stack trace, and adds the guest's panic message.
func (p *program) explain(err error) error {
	reason, _, _ := strings.Cut(err.Error(), "\n")
	if said, _, _ := strings.Cut(string(p.stderr), "\n"); said != "" {
		reason = strings.ToValidUTF8(said, "?")
	}
	return fmt.Errorf("it trapped: %s", reason)
}

// close frees the compiled code and the instance. It does nothing on a nil program, and
// ignores errors because nothing could be done about them.
func (p *program) close() {
	if p == nil {
		return
	}
	_ = p.runtime.Close(context.Background())
	if p.cache != nil {
		_ = p.cache.Close(context.Background())
	}
}

// headWriter keeps the first maxStderr bytes.
type headWriter []byte

func (w *headWriter) Write(p []byte) (int, error) {
	*w = append(*w, p[:min(len(p), maxStderr-len(*w))]...)
	return len(p), nil
}
