// This file reads the files of a commit.

package git

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// objects reads the answers of `git cat-file --batch`.
type objects struct{ *bufio.Reader }

// next reads the header of the next Git object, and returns its type and size. The content and a
// newline follow in the stream. For a missing object, next returns "" and 0.
func (o objects) next() (kind string, size int64, err error) {
	line, err := o.ReadString('\n')
	fields := strings.Fields(line)
	if err != nil || len(fields) != 3 {
		return "", 0, err
	}
	size, err = strconv.ParseInt(fields[2], 10, 64)
	return fields[1], size, err
}

// ReadFile returns the first of the named files that exists at the commit's root; name is "" if none exists. It returns at
// most limit+1 bytes, so the caller can tell a file that is too large. The names must be constants.
func (c Commit) ReadFile(ctx context.Context, names []string, limit int64) (name string, text []byte, err error) {
	release, err := c.mirror.git.slot(ctx, "")
	if err != nil {
		return "", nil, err
	}
	defer release()
	var asked bytes.Buffer
	for _, n := range names {
		fmt.Fprintf(&asked, "%s:%s\n", c.ID, n)
	}
	cat := c.mirror.command("cat-file", "--batch")
	cat.stdin = &asked
	err = cat.stream(ctx, func(r io.Reader) error {
		o := objects{bufio.NewReader(r)}
		for _, n := range names {
			kind, size, err := o.next()
			if err == nil && kind == "blob" && name == "" {
				name, text = n, make([]byte, min(size, limit+1))
				_, err = io.ReadFull(o, text)
				size -= int64(len(text))
			}
			if err == nil && kind != "" {
				_, err = io.CopyN(io.Discard, o, size+1)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
	// `git cat-file` also reports a file as missing if its object is unreadable. Use `git ls-tree` to check that the commit really has no such file.
	if err == nil && name != names[0] {
		var listed []byte
		listed, err = c.mirror.command(append([]string{"ls-tree", c.ID, "--"}, names...)...).output(ctx)
		for _, n := range names {
			if n == name {
				break
			}
			if regexp.MustCompile(`(?m) blob \S+\t` + regexp.QuoteMeta(n) + `$`).Match(listed) {
				err = fmt.Errorf("%w %s", errLostObject, n)
			}
		}
	}
	return name, text, c.noteDamage(err)
}

// The modes of a tree's entries, besides those of ordinary files.
const (
	modeExecutable = "100755"
	modeLink       = "120000"
	modeSubmodule  = "160000"
)

// entry is a file, link or submodule of a commit.
type entry struct {
	mode, id, path string
	size           int64
	note           note
}

// entries lists the files in the commit's tree. It calls the `admit` callback for each file, and stops at
// the first error. Callers use that to enforce a limit, because a few Git objects can expand to billions
// of files. If `sizes` is true, file sizes are included, at the cost of looking up every object.
func (c Commit) entries(ctx context.Context, sizes bool, admit func(entry) error) (list []entry, err error) {
	args, columns := []string{"ls-tree", "-r", "-z", "--full-tree"}, 3
	if sizes {
		args, columns = append(args, "--long"), 4
	}
	err = c.mirror.command(append(args, c.ID)...).stream(ctx, func(out io.Reader) error {
		for r := bufio.NewReader(out); ; {
			line, err := r.ReadString(0)
			if err == io.EOF {
				return nil
			}
			facts, path, _ := strings.Cut(strings.TrimSuffix(line, "\x00"), "\t")
			fields := strings.Fields(facts)
			if err != nil || len(fields) != columns {
				return fmt.Errorf("git ls-tree printed %.80q: %w", line, io.ErrUnexpectedEOF)
			}
			e := entry{mode: fields[0], id: fields[2], path: path}
			if sizes {
				e.size, _ = strconv.ParseInt(fields[3], 10, 64) // The error is ignored, because a submodule has no size.
			}
			if err := admit(e); err != nil {
				return err
			}
			list = append(list, e)
		}
	})
	return list, err
}

// submoduleURLs reads the commit's .gitmodules file, and returns a map from each submodule's path to its URL.
func (c Commit) submoduleURLs(ctx context.Context) (map[string]string, error) {
	out, err := c.mirror.command("config", "--no-includes", "-z", "--blob", c.ID+":.gitmodules", "--list").output(ctx)
	settings, urls := map[string]string{}, map[string]string{}
	for setting := range strings.SplitSeq(string(out), "\x00") {
		key, value, _ := strings.Cut(setting, "\n")
		settings[key] = value
	}
	for key, path := range settings {
		if name, ok := strings.CutSuffix(key, ".path"); ok {
			urls[path] = settings[name+".url"]
		}
	}
	return urls, unlessRefused(err)
}
