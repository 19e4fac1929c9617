// This file parses and applies patches. A fault is the file testdata/NAME.mutant in the package of its test.
//
//	# A comment.
//	in roles/store
//	-text that occurs exactly once
//	+what replaces it
//
// "in" names a file, or a folder whose Go files are searched without its tests. A text may be part of a line, or go on over several lines. There are no line
// numbers and no context, so a patch survives edits around it.

package mutants

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// edit is one hunk of a patch, which replaces some lines of source code.
type edit struct {
	in       string
	old, new []string // the lines to replace, and their replacement
}

func parsePatch(patch string) (edits []edit, err error) {
	in := ""
	for i, line := range strings.Split(patch, "\n") {
		last := len(edits) - 1
		switch {
		case line == "" || line[0] == '#':
		case strings.HasPrefix(line, "in "):
			in = line[len("in "):]
		case line[0] == '-' && last >= 0 && edits[last].new == nil:
			edits[last].old = append(edits[last].old, line[1:])
		case line[0] == '-' && in != "":
			edits = append(edits, edit{in: in, old: []string{line[1:]}})
		case line[0] == '+' && last >= 0:
			edits[last].new = append(edits[last].new, line[1:])
		default:
			return nil, fmt.Errorf(`line %d: a patch has "in PATH", then lines with -, then lines with +`, i+1)
		}
	}
	if edits == nil {
		return nil, errors.New("the patch changes nothing")
	}
	return edits, nil
}

// applyPatch returns the new contents of the files that a patch changes, by their paths. It writes nothing.
func applyPatch(root, patch string) (map[string]string, error) {
	edits, err := parsePatch(patch)
	if err != nil {
		return nil, err
	}
	changed := map[string]string{}
	for _, e := range edits {
		paths := []string{filepath.Join(root, e.in)}
		if filepath.Ext(e.in) == "" {
			if paths, err = filepath.Glob(filepath.Join(root, e.in, "*.go")); err != nil {
				return nil, err
			}
			paths = slices.DeleteFunc(paths, func(path string) bool { return strings.HasSuffix(path, "_test.go") })
		}
		old, found := strings.Join(e.old, "\n"), 0
		for _, path := range paths {
			text, known := changed[path]
			if !known {
				content, err := os.ReadFile(path)
				if err != nil {
					return nil, err
				}
				text = string(content)
			}
			if n := strings.Count(text, old); n > 0 {
				changed[path], found = strings.Replace(text, old, strings.Join(e.new, "\n"), 1), found+n
			}
		}
		if found != 1 {
			return nil, fmt.Errorf("%s has %q %d times instead of once; adapt the patch to the code", e.in, old, found)
		}
	}
	return changed, nil
}

// writeOverlay writes the case's patched files into dir, and returns the file for the go command's flag -overlay.
func (c Case) writeOverlay(root, dir string) (string, error) {
	name := filepath.Join(c.Test.Package, "testdata", string(c.Mutant)+".mutant")
	patch, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		return "", err
	}
	changed, err := applyPatch(root, string(patch))
	if err != nil {
		return "", fmt.Errorf("%s: %w", name, err)
	}
	replace := map[string]string{}
	for path, text := range changed {
		replace[path] = filepath.Join(dir, fmt.Sprint(len(replace), "-", filepath.Base(path)))
		if err := os.WriteFile(replace[path], []byte(text), 0o600); err != nil {
			return "", err
		}
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	if err != nil {
		return "", err
	}
	file := filepath.Join(dir, "overlay.json")
	return file, os.WriteFile(file, overlay, 0o600)
}
