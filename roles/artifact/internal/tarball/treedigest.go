// This file computes a digest of a tree that does not depend on when or where the tree was checked out.

package tarball

import (
	"context"
	"crypto/sha256"
	"fmt"
	"io"
)

// TreeDigest returns a digest of an archive that PackTree wrote. It covers only what a version control system keeps: names, contents,
// link targets and the executable bit. Times and other permission bits depend on the checkout, and are ignored.
func TreeDigest(ctx context.Context, r io.Reader) ([sha256.Size]byte, error) {
	z, err := decompress(r)
	if err != nil {
		return [sha256.Size]byte{}, err
	}
	defer z.Close()
	sum := sha256.New()
	_, err = scan(ctx, z, Limits{}, func(e entry, content io.Reader) error {
		fmt.Fprintf(sum, "%q %v %q %t %d\n", e.path, e.kind, e.target, e.mode&0o100 != 0, e.size)
		_, err := io.Copy(sum, content)
		return err
	})
	return [sha256.Size]byte(sum.Sum(nil)), err
}
