// This file defines the messages between the daemon and a worker, and the worker's main loop.

package wasmhost

import (
	"context"
	"encoding/gob"
	"os"
	"runtime/debug"

	"github.com/forgeyard/forgeyard/roles/internal/childmode"
)

func init() { childmode.ModuleWorker.Enter(runWorker) }

func runWorker() int {
	// The worker does not use the standard streams, because another package's initialization may write to them.
	serve(os.NewFile(3, "requests"), os.NewFile(4, "replies"))
	return 0
}

type operation int

const (
	opCompile operation = iota
	opStart
	opCall
)

// stage is a worker's progress in loading a module.
type stage int

const (
	absent stage = iota
	compiled
	started
)

// request is a message to a worker. It needs no versioning, because a worker runs the daemon's own executable.
type request struct {
	Op         operation
	Key        moduleKey
	Data       []byte     // the WebAssembly code to compile, or the input of a call
	CacheEntry cacheEntry // set only for opCompile
	Unload     []moduleKey
}

type reply struct {
	Stage        stage // the module's stage after the request
	Output       []byte
	Failure      string
	CacheProblem string
}

// largeData is the size of code or input above which the worker returns its freed memory to the system.
const largeData = 2 << 20

// serve answers requests until the daemon closes its pipes.
func serve(requests, replies *os.File) {
	ctx, programs := context.Background(), map[moduleKey]*program{}
	dec, enc := gob.NewDecoder(requests), gob.NewEncoder(replies)
	for {
		var q request
		if dec.Decode(&q) != nil {
			return
		}
		for _, key := range q.Unload {
			programs[key].close()
			delete(programs, key)
		}
		if enc.Encode(answer(ctx, programs, q)) != nil {
			return
		}
		if len(q.Data) > largeData {
			debug.FreeOSMemory()
		}
	}
}

func answer(ctx context.Context, programs map[moduleKey]*program, q request) (r reply) {
	var err error
	p := programs[q.Key]
	switch q.Op {
	case opCompile:
		var problem error
		if p, problem, err = q.CacheEntry.compile(ctx, q.Key, q.Data); err == nil {
			programs[q.Key] = p
		}
		if problem != nil {
			r.CacheProblem = problem.Error()
		}
	case opStart:
		err = p.start(ctx)
	case opCall:
		r.Output, err = p.call(ctx, q.Data)
	}
	r.Stage = p.stage()
	if err != nil {
		r.Failure = err.Error()
	}
	return r
}
