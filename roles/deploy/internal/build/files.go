// This file reads the input files and runs the external programs that are needed to build a bundle.

package build

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/roles/deploy/internal/bundle"
)

const byteOrderMark = "\xef\xbb\xbf"

// addPrivate adds the files of the folder "priv" to a bundle. The Markdown files under priv/docs become the docs catalog, and every other file is listed in
// the manifest.
func addPrivate(dir string, m *bundle.Manifest, code map[string][]byte) error {
	if _, err := os.Stat(filepath.Join(dir, "priv")); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	pages := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), "priv", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		file := filepath.Join(dir, path)
		page, isDoc := strings.CutPrefix(path, "priv/docs/")
		if !isDoc || !strings.HasSuffix(page, ".md") {
			digest, err := hashFile(file)
			m.Private = append(m.Private, bundle.File{Path: path, SHA256: digest})
			return err
		}
		text, err := readFile(file, bundle.MaxModule)
		if err == nil && !utf8.Valid(text) {
			return fmt.Errorf("%s is not UTF-8", file)
		}
		pages[page] = strings.TrimPrefix(string(text), byteOrderMark)
		return err
	})
	if err != nil || len(pages) == 0 {
		return err
	}
	m.Modules = append(m.Modules, newEntry(projectModule{Name: bundle.DocsCatalog}))
	code[bundle.DocsCatalog], err = json.Marshal(pages)
	return err
}

// openRegular opens a regular file. It refuses pipes and devices, which could block a build forever.
func openRegular(path string) (*os.File, error) {
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a regular file", path)
	}
	return os.Open(path)
}

func readFile(path string, limit int64) ([]byte, error) {
	f, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	content, err := io.ReadAll(io.LimitReader(f, limit+1))
	if int64(len(content)) > limit {
		return nil, fmt.Errorf("%s is larger than the limit of %d bytes", filepath.Base(path), limit)
	}
	return content, err
}

func hashFile(path string) (bundle.Digest, error) {
	f, err := openRegular(path)
	if err != nil {
		return "", err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return bundle.DigestFromSum([sha256.Size]byte(h.Sum(nil))), err
}

// command runs a program in dir and returns its output. An error includes the program's error output.
func command(ctx context.Context, dir string, env []string, argv ...string) (string, error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	var stderr bytes.Buffer
	cmd.Dir, cmd.Env, cmd.Stderr = dir, env, &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s %s: %w\n%.4000s", argv[0], argv[1], err, strings.TrimSpace(stderr.String()))
	}
	return strings.TrimSpace(string(out)), nil
}
