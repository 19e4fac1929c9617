// Archives of trees. The work is done in internal/tarball.

package artifact

import (
	"context"
	"io"

	"github.com/forgeyard/forgeyard/roles/artifact/internal/tarball"
)

// Limits bound an archive. A zero field means its default.
type Limits = tarball.Limits

// Contents counts what an archive holds.
type Contents = tarball.Contents

// Packed tells what Pack wrote and what it left out.
type Packed = tarball.Packed

// PackOptions select what PackTree packs. The zero value packs as Pack does.
type PackOptions = tarball.PackOptions

// Pack writes a tar of the paths below root; no paths mean all of root. Names
// are sorted, times and owners are zero, modes are 0644 or, for directories and
// what is executable, 0755. Left out are entries named .git and what Packed
// lists. A tree that Pack accepts within the same limits, Unpack accepts too.
// Errors: ErrLimit, ErrEscape for a path outside of root, and those of the file
// system and of w.
func Pack(ctx context.Context, root string, paths []string, limits Limits, w io.Writer) (Packed, error) {
	return tarball.Pack(ctx, root, paths, limits, w)
}

// PackZstd is Pack in one zstd frame, which is how trees are stored. The same
// tree gives the same bytes as long as the binary is the same.
func PackZstd(ctx context.Context, root string, paths []string, limits Limits, w io.Writer) (Packed, error) {
	return tarball.PackZstd(ctx, root, paths, limits, w)
}

// PackTree is PackZstd with options.
func PackTree(ctx context.Context, root string, o PackOptions, w io.Writer) (Packed, error) {
	return tarball.PackTree(ctx, root, o, w)
}

// Unpack writes the archive into dest, which must be missing or empty. It reads
// r to its end, so that a blob is verified before Unpack succeeds. Refused are
// paths and links that leave the tree or pass through a link, everything but
// files, directories and links, privileged mode bits, a path that appears as two
// kinds, and what exceeds the limits; the error is one of the archive's refusals
// and names the entry. After an error nothing of the archive is left in dest,
// and dest is gone if it was missing.
func Unpack(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	return tarball.Unpack(ctx, r, dest, limits)
}

// UnpackZstd is Unpack of what PackZstd wrote.
func UnpackZstd(ctx context.Context, r io.Reader, dest string, limits Limits) (Contents, error) {
	return tarball.UnpackZstd(ctx, r, dest, limits)
}

// InspectZstd judges an archive as UnpackZstd would, and writes nothing.
func InspectZstd(ctx context.Context, r io.Reader, limits Limits) (Contents, error) {
	return tarball.InspectZstd(ctx, r, limits)
}

// TreeDigest identifies what PackTree wrote by what a version control system keeps: names, contents, link targets and
// the executable bit. Times and other permission bits, which depend on the checkout, do not count.
func TreeDigest(ctx context.Context, r io.Reader) (Digest, error) {
	return tarball.TreeDigest(ctx, r)
}

// LinkStaysInside reports whether an archive may hold a symbolic link to target at a path.
func LinkStaysInside(at, target string) bool { return tarball.Inside(at, target) }
