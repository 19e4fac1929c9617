// This file saves the runs of sqlite3 for small databases that have not changed. Starting the program takes far longer
// than reading such a file, and a service may have one for each of its customers.

package sqlite

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"
	"io/fs"
	"slices"
)

// smallDatabase is the size up to which a database is recognized by its digest, in bytes.
const smallDatabase = 8 << 20

// digestOf returns the digest of a small database without a journal, or "".
func digestOf(file string) string {
	source, err := openFile(file)
	if err != nil {
		return ""
	}
	defer source.Close()
	if info, err := source.Stat(); err != nil || !info.Mode().IsRegular() || info.Size() > smallDatabase {
		return ""
	}
	digest := sha256.New()
	if _, err := io.Copy(digest, source); err != nil || hasJournal(file) {
		return ""
	}
	return hex.EncodeToString(digest.Sum(nil))
}

// checkUnused checks a database that nothing uses, unless the same bytes have been sound. It adds their digest to r.
func (j Job) checkUnused(
	ctx context.Context, file string, info fs.FileInfo, wasSound bool, r *Report,
) (v verdict, cause string) {
	digest := digestOf(file)
	if _, isSound := slices.BinarySearch(j.Digests, digest); !isSound || j.Thorough {
		v, cause = j.check(ctx, uri(file, "immutable=1"), info, wasSound)
	}
	if v == sound && digest != "" {
		r.Digests = append(r.Digests, digest)
	}
	return v, cause
}

// areSame reports whether two small databases have the same bytes.
func areSame(file, other string) bool {
	digest := digestOf(file)
	return digest != "" && digest == digestOf(other)
}
