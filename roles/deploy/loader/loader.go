// Package loader defines the interface through which a deployment loads new code into a daemon. Forgeyard's own Loader runs
// WebAssembly. A Go program that embeds the daemon can supply another Loader, to deploy other kinds of code with the same guarantees.
package loader

import (
	"context"
	"crypto/sha256"
	"time"
)

// Module is one named unit of code from a verified bundle.
type Module struct {
	Name     string
	Code     []byte        // must not be changed
	Memory   int64         // the memory limit of one call, in bytes
	Deadline time.Duration // the timeout of one call
}

// Loader turns the modules of a bundle into a Generation. It must be safe for concurrent use.
type Loader interface {
	// ABI names the calling convention. A bundle for another ABI is never loaded.
	ABI() string
	// Load does all slow work, such as compiling, and has no visible effect. A daemon starts by loading an empty list of modules.
	Load(ctx context.Context, modules []Module) (Generation, error)
}

// Generation is an immutable set of loaded modules. It must be safe for concurrent use.
type Generation interface {
	// Activate is called whenever these modules become the node's current ones: when they are applied,
	// after a rollback to them, and at startup. It must be quick, because the node is unready meanwhile.
	Activate(ctx context.Context) error
	// Digests hashes the loaded code again and returns the result by module name.
	Digests() map[string][sha256.Size]byte
	// Call runs a module on a JSON document and returns the module's JSON answer.
	Call(ctx context.Context, module string, input []byte) ([]byte, error)
	// Close frees the loaded modules. No Call may be in progress, or be made afterwards.
	Close()
}
