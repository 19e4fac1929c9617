// One compiled module and its pool of instances.

package wasmhost

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"time"

	"github.com/tetratelabs/wazero"
	"github.com/tetratelabs/wazero/api"
	"github.com/tetratelabs/wazero/experimental"
	"github.com/tetratelabs/wazero/imports/wasi_snapshot_preview1"

	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

const (
	pageSize  = 64 << 10
	maxAnswer = 1 << 20 // bytes
	maxStderr = 512     // bytes kept to explain a trap

	// startDeadline is the least time that an instance gets to initialise itself.
	startDeadline = 2 * time.Second
)

type module struct {
	key   moduleKey
	users int // generations; guarded by the Host's mutex

	code     []byte // as handed to the compiler
	deadline time.Duration
	runtime  wazero.Runtime // one for each module, because the memory limit belongs to the runtime
	compiled wazero.CompiledModule
	running  chan struct{} // bounds the instances, and so the memory
	idle     chan *instance
}

type instance struct {
	module        api.Module
	alloc, handle api.Function
	stderr        headWriter
}

func compile(ctx context.Context, source loader.Module) (_ *module, err error) {
	if err := checkSizes(source.Code); err != nil {
		return nil, err
	}
	cores := runtime.GOMAXPROCS(0)
	instances := min(2*cores, 16)
	cfg := wazero.NewRuntimeConfig().WithCloseOnContextDone(true).WithMemoryLimitPages(uint32(source.Memory / pageSize)).WithDebugInfoEnabled(false)
	m := &module{
		code: source.Code, deadline: source.Deadline, runtime: wazero.NewRuntimeWithConfig(ctx, cfg),
		running: make(chan struct{}, instances), idle: make(chan *instance, instances),
	}
	defer func() {
		if err != nil {
			m.close()
		}
	}()
	if m.compiled, err = m.runtime.CompileModule(experimental.WithCompilationWorkers(ctx, min(cores, 4)), source.Code); err != nil {
		return nil, fmt.Errorf("it does not compile: %w", err)
	}
	if err := checkInterface(m.compiled); err != nil {
		return nil, err
	}
	if len(m.compiled.ImportedFunctions()) > 0 {
		if _, err := wasi_snapshot_preview1.Instantiate(ctx, m.runtime); err != nil {
			return nil, err
		}
	}
	first, err := m.instantiate(ctx)
	if err != nil {
		return nil, err
	}
	m.idle <- first
	return m, nil
}

// instantiate relies on wazero's defaults: no files, sockets or environment, and a fake clock and random source.
func (m *module) instantiate(ctx context.Context) (*instance, error) {
	deadline := max(m.deadline, startDeadline)
	ctx, cancel := context.WithTimeout(ctx, deadline)
	defer cancel()
	in := &instance{}
	var err error
	cfg := wazero.NewModuleConfig().WithName("").WithStartFunctions(exportInitialize).WithStderr(&in.stderr)
	if in.module, err = m.runtime.InstantiateModule(ctx, m.compiled, cfg); err != nil {
		return nil, fmt.Errorf("it does not start: %w", in.explain(err, deadline))
	}
	in.alloc, in.handle = in.module.ExportedFunction(exportAlloc), in.module.ExportedFunction(exportCall)
	return in, nil
}

func (m *module) call(ctx context.Context, input []byte) (output []byte, err error) {
	select {
	case m.running <- struct{}{}:
		defer func() { <-m.running }()
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	var in *instance
	select {
	case in = <-m.idle:
	default:
		if in, err = m.instantiate(ctx); err != nil {
			return nil, err
		}
	}
	bounded, cancel := context.WithTimeout(ctx, m.deadline)
	defer cancel()
	output, err = in.call(bounded, input)
	if err == nil && !in.module.IsClosed() {
		m.idle <- in
		return output, nil
	}
	// After a trap the instance's memory is in an unknown state.
	_ = in.module.Close(context.WithoutCancel(ctx))
	if err != nil && ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return output, in.explain(err, m.deadline)
}

func (in *instance) call(ctx context.Context, input []byte) ([]byte, error) {
	in.stderr = nil
	at, err := in.alloc.Call(ctx, uint64(len(input)))
	if err != nil {
		return nil, err
	}
	memory := in.module.Memory()
	if !memory.Write(uint32(at[0]), input) {
		return nil, fmt.Errorf("%s gave no room for %d bytes", exportAlloc, len(input))
	}
	result, err := in.handle.Call(ctx, at[0], uint64(len(input)))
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
func (in *instance) explain(err error, deadline time.Duration) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("it ran past its deadline of %s", deadline)
	}
	reason, _, _ := strings.Cut(err.Error(), "\n")
	if said, _, _ := strings.Cut(string(in.stderr), "\n"); said != "" {
		reason = strings.ToValidUTF8(said, "?")
	}
	return fmt.Errorf("it trapped: %s", reason)
}

// close frees the compiled code and all instances. Nothing can be done about a failure.
func (m *module) close() { _ = m.runtime.Close(context.Background()) }

// headWriter keeps the first maxStderr bytes.
type headWriter []byte

func (w *headWriter) Write(p []byte) (int, error) {
	*w = append(*w, p[:min(len(p), maxStderr-len(*w))]...)
	return len(p), nil
}
