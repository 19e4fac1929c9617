// This file keeps the append-only files of Redis usable in every moment. Their manifest names the files that Redis
// loads, and a rewrite replaces both. So a manifest is stored only after its files, and they are deleted only after it.

package journal

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"strings"
)

const manifestSuffix = ".aof.manifest"

func (n *node) isManifest() bool { return strings.HasSuffix(n.name, manifestSuffix) }

// checkManifest returns an error if a file is a manifest, and the journal lacks a part of what it names. Only the last
// of those files may still grow.
func (r *recorder) checkManifest(n *node, source *os.File) error {
	if !n.isManifest() {
		return nil
	}
	var named []string
	for lines := bufio.NewScanner(io.NewSectionReader(source, 0, chunkSize)); lines.Scan(); {
		// A line is like "file appendonly.aof.2.incr.aof seq 2 type i". Those of the type h are about to be deleted.
		if words := strings.Fields(lines.Text()); len(words) >= 6 && words[0] == "file" && words[5] != "h" {
			named = append(named, words[1])
		}
	}
	for i, entry := range named {
		other := n.parent.folder.children[entry]
		switch {
		case other == nil || r.gone[other]:
			return fmt.Errorf("it names the missing file %s", entry)
		case r.isStored(other), i == len(named)-1 && other.file != nil && !other.file.isWhole && !other.file.isAside:
		case r.dirty[other] && other.file.failures >= maxFailures:
			return fmt.Errorf("%s: %w", entry, other.file.cause)
		default:
			return errLater
		}
	}
	return nil
}

// isNamedByManifest reports whether the stored version of a manifest may still need a file.
func (r *recorder) isNamedByManifest(n *node) bool {
	prefix, _, found := strings.Cut(n.name, ".aof.")
	if !found || n.parent == nil || n.isManifest() {
		return false
	}
	manifest := n.parent.folder.children[prefix+manifestSuffix]
	return manifest != nil && !r.gone[manifest] && !r.gone[n.parent] && !r.isStored(manifest)
}

// isStored reports whether the journal has the present version of a file.
func (r *recorder) isStored(n *node) bool {
	f, s, err := n.open()
	if err == nil {
		_ = f.Close() // It was only read.
	}
	return err == nil && !r.dirty[n] && s.stamp == n.stamp
}
