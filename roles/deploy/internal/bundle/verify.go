// This file loads a bundle's modules and verifies them. That happens whenever a bundle is built,
// planned, staged or rolled back, and when a daemon starts.

package bundle

import (
	"context"
	"encoding/json"
	"fmt"
	"reflect"
	"time"

	"github.com/forgeyard/forgeyard/roles/deploy/loader"
)

// Load hands the bundle's code to a loader and verifies the result.
func (a *Artifact) Load(ctx context.Context, l loader.Loader) (loader.Generation, error) {
	var modules []loader.Module
	for _, m := range a.Manifest.Modules {
		if m.Name != DocsCatalog {
			modules = append(modules, loader.Module{
				Name: m.Name, Code: a.Code[m.Name], Memory: m.Memory, Deadline: time.Duration(m.DeadlineMS) * time.Millisecond,
			})
		}
	}
	g, err := l.Load(ctx, modules)
	if err != nil {
		return nil, err
	}
	if err := a.Manifest.Verify(ctx, g); err != nil {
		g.Close()
		return nil, err
	}
	return g, nil
}

// Docs returns the pages of the docs catalog by path, or nil if the bundle has none.
func (a *Artifact) Docs() (pages map[string]string, err error) {
	if data, ok := a.Code[DocsCatalog]; ok {
		if err := json.Unmarshal(data, &pages); err != nil {
			return nil, fmt.Errorf("module %s must be a JSON object that maps each documentation page's path to its text: %w", DocsCatalog, err)
		}
	}
	return pages, nil
}

// Verify checks that a set of loaded modules (a generation) has exactly the manifest's code, and runs the test vectors.
func (m Manifest) Verify(ctx context.Context, g loader.Generation) error {
	loaded := g.Digests()
	expected := 0
	for _, module := range m.Modules {
		if module.Name == DocsCatalog {
			continue
		}
		expected++
		if DigestFromSum(loaded[module.Name]) != module.SHA256 {
			return fmt.Errorf("module %s: the loaded code does not match its sha256", module.Name)
		}
		for _, v := range module.Vectors {
			if err := v.run(ctx, g, module.Name); err != nil {
				return fmt.Errorf("module %s: test vector %q: %w", module.Name, v.Name, err)
			}
		}
	}
	if len(loaded) != expected {
		return fmt.Errorf("%d modules are loaded, but the manifest names %d", len(loaded), expected)
	}
	return nil
}

func (v Vector) run(ctx context.Context, g loader.Generation, module string) error {
	output, err := g.Call(ctx, module, []byte(v.Input))
	if err != nil {
		return err
	}
	var got, want any
	if json.Unmarshal(output, &got) != nil || json.Unmarshal([]byte(v.Output), &want) != nil || !reflect.DeepEqual(got, want) {
		return fmt.Errorf("the answer is %.400s, expected %.400s", output, v.Output)
	}
	return nil
}
