// This file creates the .git folder for `git: true`. The folder has the commit's history and the tags within that history, but no remote or credential.

package git

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// history adds a .git directory for commit c to the archive. It builds the directory in a temporary folder beside the mirror.
func (p *packer) history(ctx context.Context, c Commit) error {
	dir, err := os.MkdirTemp(filepath.Dir(c.mirror.dir), "history-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	if err := c.writeHistory(ctx, filepath.Join(dir, ".git")); err != nil {
		return err
	}
	return fs.WalkDir(os.DirFS(dir), ".git", func(name string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if e.IsDir() {
			return p.header(tar.Header{Typeflag: tar.TypeDir, Name: name + "/", Mode: 0o755})
		}
		f, err := os.Open(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		defer f.Close()
		info, err := f.Stat()
		if err == nil {
			err = p.header(tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o644, Size: info.Size()})
		}
		if err == nil {
			_, err = io.Copy(p.tar, f)
		}
		return err
	})
}

func (c Commit) writeHistory(ctx context.Context, dir string) error {
	m := c.mirror
	tags, err := c.run(ctx, m.command("for-each-ref", "--format=%(objectname) %(refname)", "--merged", c.ID, "refs/tags"))
	if err != nil {
		return err
	}
	write := func(name, text string) error { return os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600) }
	err = errors.Join(
		os.MkdirAll(filepath.Join(dir, "objects", "pack"), 0o700), os.MkdirAll(filepath.Join(dir, "refs"), 0o700),
		write("HEAD", c.ID+"\n"), write("packed-refs", string(tags)),
		write("config", "[core]\n\trepositoryformatversion = 0\n\tfilemode = true\n\tbare = false\n"+
			// Make Git ignore the file owners in its index. The agent writes the index, and the files have different owners inside a container.
			"\tcheckstat = minimal\n"),
	)
	if err != nil {
		return err
	}
	tips := c.ID + "\n"
	for line := range strings.Lines(string(tags)) {
		id, _, _ := strings.Cut(line, " ")
		tips += id + "\n"
	}
	pack := m.command("pack-objects", "--quiet", "--revs", "--delta-base-offset", filepath.Join(dir, "objects", "pack", "pack"))
	pack.stdin = strings.NewReader(tips)
	if _, err := c.run(ctx, pack); err != nil {
		return err
	}
	index := m.command("read-tree", c.ID)
	index.env = []string{"GIT_INDEX_FILE=" + filepath.Join(dir, "index"), "GIT_INDEX_VERSION=2"}
	_, err = c.run(ctx, index)
	return err
}
