// This file exposes packing and unpacking directory trees, which internal/tarball implements.

package artifact

import (
	"context"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact/internal/tarball"
	"github.com/forgeyard/forgeyard/roles/artifact/model"
)

// Limits holds the size limits of an archive. A zero field takes its default.
type Limits = tarball.Limits

// Contents counts what an archive holds.
type Contents = tarball.Contents

// Packed reports what Pack wrote and what it left out.
type Packed = tarball.Packed

// PackOptions select what PackTree packs. The zero value packs as Pack does.
type PackOptions = tarball.PackOptions

// PackZstd is like Pack, but compresses the tar as one zstd frame, which is how trees are stored. The
// same tree gives the same bytes as long as Forgeyard's binary is the same.
func PackZstd(ctx context.Context, root string, paths []string, limits Limits, w io.Writer) (Packed, error) {
	return tarball.PackZstd(ctx, root, paths, limits, w)
}

// PackTree is like PackZstd, but takes options.
func PackTree(ctx context.Context, root string, o PackOptions, w io.Writer) (Packed, error) {
	return tarball.PackTree(ctx, root, o, w)
}

// Unpack extracts the archive into dest, which must be missing or empty. It reads r to its end, so that a blob is
// verified before Unpack succeeds.
//
// It rejects paths and links that leave the tree or pass through a link, entries other than files, directories and
// links, privileged mode bits, a path that appears with two types, and anything that exceeds the limits. The error is
// one of the FY-TAR errors, and names the entry. After an error dest is empty or missing, as it was before.
func Unpack(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	return tarball.Unpack(ctx, r, dest, limits)
}

// UnpackZstd is like Unpack, for an archive that PackZstd wrote.
func UnpackZstd(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	return tarball.UnpackZstd(ctx, r, dest, limits)
}

// InspectZstd validates an archive as UnpackZstd would, and writes nothing.
func InspectZstd(ctx context.Context, r io.Reader, limits Limits) (Contents, error) {
	return tarball.InspectZstd(ctx, r, limits)
}

// TreeDigest returns a digest of an archive that PackTree wrote. It covers only what a version control system keeps: names, contents,
// link targets and the executable bit. Times and other permission bits depend on the checkout, and are ignored.
func TreeDigest(ctx context.Context, r io.Reader) (model.Digest, error) {
	return tarball.TreeDigest(ctx, r)
}

// LinkStaysInside reports whether a symbolic link at the given path, with the given
// target, stays inside the tree, and so is allowed in an archive.
func LinkStaysInside(at, target string) bool { return tarball.Inside(at, target) }
