// Package build creates a deployment bundle from a directory with a modules.ron.
package build

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/ron"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
	"github.com/forgeyard/forgeyard/roles/deploy/internal/wasmhost"
	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// ProjectFile is the name of the file that lists a directory's policy modules.
const ProjectFile = "modules.ron"

// Options configures how a bundle of policy modules is built.
type Options struct {
	Dir       string
	SourceSHA string // SourceSHA defaults to Dir's commit or, outside Git, to a hash of the result.
	// Live is the manifest of the policy modules that are currently deployed. Comparing the new bundle
	// with it shows whether running daemons can load the bundle. The default is an empty manifest.
	Live    bundle.Manifest
	Loader  loader.Loader // Loader runs the test vectors. It defaults to WebAssembly.
	Environ []string      // Environ is the environment of go and git. It defaults to this process's.
}

type project struct {
	Repository string          `ron:"repository"`
	Image      string          `ron:"image"`
	Modules    []projectModule `ron:"modules"`
}

type projectModule struct {
	Name     string        `ron:"name"`
	Source   string        `ron:"source"` // a directory with a Go main package, or a compiled file
	Vectors  string        `ron:"vectors"`
	Memory   config.Size   `ron:"memory"`
	Deadline time.Duration `ron:"deadline"`
}

// Run compiles the modules, packs them, and loads the result as a daemon would.
func Run(ctx context.Context, o Options) ([]byte, *bundle.Artifact, error) {
	if o.Loader == nil {
		o.Loader = wasmhost.New(wasmhost.Config{})
	}
	if len(o.Environ) == 0 {
		o.Environ = os.Environ()
	}
	p, err := readProject(o.Dir)
	if err != nil {
		return nil, nil, err
	}
	m := bundle.Manifest{Repository: p.Repository, ABI: o.Loader.ABI(), Toolchain: "prebuilt"}
	code := map[string][]byte{}
	for _, module := range p.Modules {
		if err := o.addModule(ctx, &m, code, module); err != nil {
			return nil, nil, fmt.Errorf("module %s: %w", module.Name, err)
		}
	}
	if err := addPrivate(o.Dir, &m, code); err != nil {
		return nil, nil, err
	}
	if p.Image != "" {
		if m.Image, err = hashFile(filepath.Join(o.Dir, p.Image)); err != nil {
			return nil, nil, fmt.Errorf("image: %w", err)
		}
	}
	if m.SourceSHA = o.SourceSHA; m.SourceSHA == "" {
		m.SourceSHA = o.sourceSHA(ctx, m, code)
	}
	m.Classification = bundle.Classify(o.Live, m, o.Loader.ABI())
	data, err := bundle.Write(m, code)
	if err != nil {
		return nil, nil, err
	}
	a, err := bundle.Read(data)
	if err != nil {
		return nil, nil, err
	}
	g, err := a.Load(ctx, o.Loader)
	if err != nil {
		return nil, nil, err
	}
	g.Close()
	return data, a, nil
}

func readProject(dir string) (p project, err error) {
	path := filepath.Join(dir, ProjectFile)
	text, err := readFile(path, ron.MaxSize)
	if err != nil {
		return p, err
	}
	doc, err := ron.Parse(path, text)
	if err != nil {
		return p, err
	}
	if _, err := ron.Decode(doc, &p); err != nil {
		return p, err
	}
	if p.Repository == "" {
		return p, fmt.Errorf("%s: repository is missing; set it to the repository that the modules come from", path)
	}
	seen := map[string]bool{}
	for _, m := range p.Modules {
		switch err := bundle.CheckName(m.Name); {
		case err != nil:
			return p, fmt.Errorf("%s: %w", path, err)
		case seen[m.Name]:
			return p, fmt.Errorf("%s: module %s is listed twice", path, m.Name)
		case m.Name == bundle.DocsCatalog:
			return p, fmt.Errorf("%s: the module %s is generated from priv/docs and cannot be listed in this file", path, m.Name)
		case m.Source == "":
			return p, fmt.Errorf("%s: module %s has no source", path, m.Name)
		}
		seen[m.Name] = true
		for _, name := range []string{m.Source, m.Vectors} {
			if name != "" && !filepath.IsLocal(name) {
				return p, fmt.Errorf("%s: module %s: %q lies outside the directory", path, m.Name, name)
			}
		}
	}
	return p, nil
}

func (o Options) addModule(ctx context.Context, m *bundle.Manifest, code map[string][]byte, module projectModule) (err error) {
	entry := newEntry(module)
	if module.Vectors != "" {
		if entry.Vectors, err = readVectors(filepath.Join(o.Dir, module.Vectors)); err != nil {
			return err
		}
	}
	m.Modules = append(m.Modules, entry)
	source := filepath.Join(o.Dir, module.Source)
	if info, err := os.Stat(source); err != nil || !info.IsDir() {
		code[module.Name], err = readFile(source, bundle.MaxModule)
		return err
	}
	code[module.Name], m.Toolchain, err = o.compileGo(ctx, source)
	return err
}

func newEntry(m projectModule) bundle.Module {
	return bundle.Module{
		Name: m.Name, Memory: cmp.Or(int64(m.Memory), bundle.DefaultMemory), DeadlineMS: cmp.Or(m.Deadline, bundle.DefaultDeadline).Milliseconds(),
	}
}

// compileGo compiles a Go module reproducibly, without anything that depends on the machine or the time.
func (o Options) compileGo(ctx context.Context, dir string) (code []byte, toolchain string, err error) {
	temp, err := os.MkdirTemp("", "forgeyard-module")
	if err != nil {
		return nil, "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(temp)) }()
	out := filepath.Join(temp, "module.wasm")
	env := append(slices.Clone(o.Environ), "GOOS=wasip1", "GOARCH=wasm", "CGO_ENABLED=0")
	if _, err := command(ctx, dir, env, "go", "build", "-buildmode=c-shared", "-trimpath", "-buildvcs=false",
		"-ldflags=-s -w -buildid=", "-o", out, "."); err != nil {
		return nil, "", err
	}
	version, err := command(ctx, dir, env, "go", "env", "GOVERSION")
	if err != nil {
		return nil, "", err
	}
	code, err = readFile(out, bundle.MaxModule)
	return code, version + " wasip1/wasm", err
}

func (o Options) sourceSHA(ctx context.Context, m bundle.Manifest, code map[string][]byte) string {
	if commit, err := command(ctx, o.Dir, o.Environ, "git", "rev-parse", "--verify", "HEAD"); err == nil {
		return commit
	}
	content := m.Canonical()
	for _, name := range m.Names() {
		content = append(content, bundle.DigestOf(code[name])...)
	}
	return bundle.DigestOf(content).Hex()
}

func readVectors(path string) ([]bundle.Vector, error) {
	text, err := readFile(path, bundle.MaxManifest)
	if err != nil {
		return nil, err
	}
	var listed []struct {
		Name   string          `json:"name"`
		Input  json.RawMessage `json:"input"`
		Output json.RawMessage `json:"output"`
	}
	text = bytes.TrimPrefix(text, []byte(byteOrderMark))
	dec := json.NewDecoder(bytes.NewReader(text))
	dec.DisallowUnknownFields()
	if err = dec.Decode(&listed); err == nil && dec.More() {
		err = errors.New("unexpected text after the list")
	}
	if syntax := (*json.SyntaxError)(nil); errors.As(err, &syntax) {
		err = fmt.Errorf("line %d: %w", 1+bytes.Count(text[:min(int(syntax.Offset), len(text))], []byte("\n")), err)
	}
	if err != nil {
		return nil, fmt.Errorf(`%s is not a JSON list of {"name", "input", "output"}: %w`, path, err)
	}
	vectors := make([]bundle.Vector, len(listed))
	for i, v := range listed {
		var input, output bytes.Buffer
		if strings.TrimSpace(v.Name) == "" || json.Compact(&input, v.Input) != nil || json.Compact(&output, v.Output) != nil {
			return nil, fmt.Errorf("%s: test vector %d needs a name, an input and an output", path, i+1)
		}
		vectors[i] = bundle.Vector{Name: v.Name, Input: input.String(), Output: output.String()}
	}
	return vectors, nil
}
