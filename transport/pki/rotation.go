// Rotation of the authority, as it changes the authority's directory. Each step can be repeated after an interruption.
//
//	phase     ca.crt     ca.key   other
//	none      old        old
//	started   old, new   old      ca-next.key
//	switched  old, new   new
//	finished  new        new

package pki

import (
	"crypto/x509"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

const nextKeyFile = "ca-next.key"

// Rotation describes a CA rotation in progress, as recorded in the CA's directory.
type Rotation struct {
	From, To *x509.Certificate
	Switched bool // whether the new authority now signs certificates
	dir      string
}

// StartRotation creates a second certificate authority for the same cluster, and adds it to ca.crt. The
// old authority keeps signing. If a rotation is already in progress, StartRotation returns it unchanged.
func StartRotation(dir string, v Validity) (*Rotation, error) {
	ca, err := LoadAuthority(dir)
	if err != nil {
		return nil, err
	}
	if len(ca.bundle) > 1 {
		return LoadRotation(dir)
	}
	next, err := NewAuthority("", AuthorityOptions{Cluster: ca.cluster, Validity: v})
	if err != nil {
		return nil, err
	}
	keyPEM, err := encodeKey(next.key)
	if err != nil {
		return nil, err
	}
	err = replaceFiles(
		replacement{filepath.Join(dir, nextKeyFile), keyPEM},
		replacement{filepath.Join(dir, CAFile), append(ca.CertPEM(), next.CertPEM()...)})
	return &Rotation{From: ca.cert, To: next.cert, dir: dir}, err
}

// LoadRotation reads the rotation in progress; ErrNoRotation when there is none.
func LoadRotation(dir string) (*Rotation, error) {
	ca, err := LoadAuthority(dir)
	if err != nil {
		return nil, err
	}
	if len(ca.bundle) != 2 {
		return nil, ErrNoRotation.Because("no rotation is in progress in %s: %s must hold the old and the new certificate authority", dir, CAFile)
	}
	r := &Rotation{From: ca.bundle[0], To: ca.bundle[1], Switched: ca.cert == ca.bundle[1], dir: dir}
	if _, err := os.Stat(filepath.Join(dir, nextKeyFile)); err != nil && !r.Switched {
		return nil, ErrFiles.Wrap(err, "%s holds a second certificate authority, but its key is missing", CAFile)
	}
	return r, nil
}

// Switch makes the new certificate authority the one that signs certificates, and deletes the old one's key.
func (r *Rotation) Switch() error {
	if r.Switched {
		return nil
	}
	if err := atomicfile.Rename(filepath.Join(r.dir, nextKeyFile), filepath.Join(r.dir, CAKeyFile)); err != nil {
		return ErrFiles.Wrap(err, "%s cannot be replaced", CAKeyFile)
	}
	r.Switched = true
	return nil
}

// Finish completes the rotation by removing the old certificate authority from ca.crt.
func (r *Rotation) Finish() error {
	if !r.Switched {
		return ErrNoRotation.Because("the new certificate authority does not sign certificates yet; the rotation's switch step must come first")
	}
	return replaceFiles(replacement{filepath.Join(r.dir, CAFile), encodeCert(r.To)})
}
