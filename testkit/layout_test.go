// This file enforces the repository's layout: its folders, its layers, and which packages may import each engine.

package testkit

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const module = "github.com/forgeyard/forgeyard"

type pkg struct {
	ImportPath string
	Dir        string
	Imports    []string
	Deps       []string
}

// productPackages lists the module's packages with their non-test imports.
func productPackages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-json=ImportPath,Dir,Imports,Deps", module+"/...")
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	require.NoError(t, err, stderr.String())
	var pkgs []pkg
	for dec := json.NewDecoder(bytes.NewReader(out)); ; {
		var p pkg
		if err := dec.Decode(&p); errors.Is(err, io.EOF) {
			break
		} else {
			require.NoError(t, err)
		}
		pkgs = append(pkgs, p)
	}
	require.Greater(t, len(pkgs), 20, "go list found too few packages to prove anything")
	return pkgs
}

// coordinators are the subsystems that own a role. They must not import each other, and only the daemon connects them.
var coordinators = []string{"roles/scheduler", "roles/release", "roles/deploy", "roles/migration", "roles/source"}

// layers lists the import layers from bottom to top. A package belongs to the longest entry that matches its path or a parent folder. An entry
// that ends in a slash matches only the packages below that folder. A package may import its own layer and lower ones.
var layers = slices.Concat([]string{
	"migrations", "fsm",
	"transport/", "transport", "transport/rafttransport",
	"cluster/trace", "cluster", "cluster/",
	"actors",
	"roles/store", "roles/internal", "roles/events", "roles/artifact", "roles/internal/sourcebase", "roles/module", "roles/runner", "roles/service",
	"roles/internal/outcome",
}, coordinators, []string{
	"roles/secret", "roles/fleetbackup", "roles/client", "cmd/forgeyard/", "migrations/mutant", "testkit", "cmd/forgeyard/dev", "cmd/forgeyard",
})

func within(path, folder string) bool {
	return path == folder || strings.HasPrefix(path, strings.TrimSuffix(folder, "/")+"/")
}

// layerOf returns the position of a package's layer; -1 when it has none.
func layerOf(path string) int {
	best := -1
	for i, layer := range layers {
		if within(path, layer) && (best < 0 || len(layer) > len(layers[best])) {
			best = i
		}
	}
	return best
}

// checkImport says why one package may not import another. Both paths are relative to the module.
func checkImport(importer, imported string) error {
	from, to := layerOf(importer), layerOf(imported)
	switch {
	case from < 0 || to < 0:
		return fmt.Errorf("%s or %s is in no layer", importer, imported)
	case from != to && slices.Contains(coordinators, layers[from]) && slices.Contains(coordinators, layers[to]):
		return fmt.Errorf("%s must not import %s: coordinators meet only in the daemon", importer, imported)
	case to > from:
		return fmt.Errorf("%s must not import %s: imports only go down", importer, imported)
	}
	return nil
}

func TestPackagesImportOnlyLowerLayers(t *testing.T) {
	for _, p := range productPackages(t) {
		importer := strings.TrimPrefix(p.ImportPath, module+"/")
		assert.GreaterOrEqual(t, layerOf(importer), 0, "%s is in no layer", importer)
		for _, imp := range p.Imports {
			if imported, ours := strings.CutPrefix(imp, module+"/"); ours {
				assert.NoError(t, checkImport(importer, imported))
			}
		}
	}
}

func TestLayerCheckRejectsForbiddenImports(t *testing.T) {
	for _, c := range []struct{ importer, imported, want string }{
		{"roles/deploy/internal/api", "roles/release/model", "coordinators meet only in the daemon"},
		{"roles/release", "roles/deploy", "coordinators meet only in the daemon"},
		{"transport/pki", "cluster/config/userinput", "imports only go down"},
		{"transport/pki", "transport", "imports only go down"},
		{"cluster", "cluster/health", "imports only go down"},
		{"cmd/forgeyard/daemon", "testkit/fleet", "imports only go down"},
		{"roles/unlisted", "fsm", "is in no layer"},
	} {
		assert.ErrorContains(t, checkImport(c.importer, c.imported), c.want)
	}
}

func TestOnlyAllowedPackagesImportEngineLibraries(t *testing.T) {
	allowed := map[string][]string{
		"github.com/hashicorp/raft":         {"transport/rafttransport", "cluster/raftnode", "cluster/recovery", "testkit"},
		"github.com/asynkron/protoactor-go": {"actors"},
		"github.com/jackc/pgx": {
			"roles", "migrations", "testkit", "cmd/forgeyard/daemon", "cmd/forgeyard/internal/setup",
			"cmd/forgeyard/internal/replicate", "cmd/forgeyard/internal/installer/patroni",
			"cmd/forgeyard/examples/embedding", "cmd/forgeyard/cli/internal/servicecmd",
		},
		"github.com/quic-go/quic-go":               {"transport", "testkit"},
		"github.com/spf13/cobra":                   {"cmd"},
		"github.com/asynkron/protoactor-go/remote": nil,
	}
	for _, p := range productPackages(t) {
		rel := strings.TrimPrefix(p.ImportPath, module+"/")
		for engine, where := range allowed {
			uses := slices.ContainsFunc(p.Imports, func(i string) bool { return i == engine || strings.HasPrefix(i, engine+"/") })
			ok := slices.ContainsFunc(where, func(w string) bool { return rel == w || strings.HasPrefix(rel, w+"/") })
			require.True(t, !uses || ok, "%s imports %s", p.ImportPath, engine)
		}
	}
}

func TestProductLinksNoExternalCoordinationService(t *testing.T) {
	for _, p := range productPackages(t) {
		for _, d := range p.Deps {
			for _, other := range []string{"go.etcd.io/etcd", "k8s.io/", "github.com/hashicorp/consul", "github.com/go-zookeeper", "github.com/samuel/go-zookeeper"} {
				require.False(t, strings.HasPrefix(d, other), "%s links %s", p.ImportPath, d)
			}
		}
	}
}

func TestPureDecisionsLinkNoStorageClient(t *testing.T) {
	pure := []string{"judge", "lineage", "plan", "record", "undo"}
	checked := 0
	for _, p := range productPackages(t) {
		name, _ := strings.CutPrefix(p.ImportPath, module+"/roles/service/internal/daemon/")
		if !slices.Contains(pure, name) {
			continue
		}
		checked++
		for _, client := range []string{"github.com/minio/minio-go/v7", "github.com/pressly/goose/v3"} {
			assert.False(t, slices.Contains(p.Deps, client), "%s links %s", name, client)
		}
	}
	require.Len(t, pure, checked)
}

func TestFSMIsPure(t *testing.T) {
	for _, p := range productPackages(t) {
		if p.ImportPath != module+"/fsm" {
			continue
		}
		for _, imp := range p.Imports {
			for _, impure := range []string{"time", "math/rand", "crypto/rand", "net", "os", "io/fs", "database/sql", "github.com/hashicorp/raft"} {
				// net/netip is allowed, because it only parses addresses.
				require.False(t, imp == impure || (strings.HasPrefix(imp, impure+"/") && imp != "net/netip"), "fsm imports %s", imp)
			}
		}
		return
	}
	t.Fatal("package fsm was not listed")
}

func TestRepositoryHasOnlyTheKnownTopLevelFolders(t *testing.T) {
	root, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}").Output()
	require.NoError(t, err)
	dir := strings.TrimSpace(string(root))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	fixed := []string{"actors", "roles", "cluster", "fsm", "transport", "cmd", "migrations", "testkit", "docs", "go.mod", "go.sum", "Makefile", "README.md", "LICENSE"}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") || e.Name() == "bin" {
			continue
		}
		require.Contains(t, fixed, e.Name(), "top-level entry outside the fixed list: %s", filepath.Join(dir, e.Name()))
	}
}
