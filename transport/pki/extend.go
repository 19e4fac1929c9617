// This file extends the validity of the certificate authorities, by issuing new certificates for
// their existing keys. Unlike a rotation, this needs no running fleet.

package pki

import (
	"crypto"
	"crypto/x509"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// ExtendAuthorities gives the signing authority in dir, and the API's authority if there is one, a new period of validity.
// Their names and keys stay the same, so the old and the new authority file verify the same certificates, and revocations
// stay in force. It also works after the authorities have expired. It returns the paths of the files that it has replaced.
func ExtendAuthorities(dir string, v Validity) (paths []string, err error) {
	ca, err := LoadAuthority(dir)
	if err != nil {
		return nil, err
	}
	if ca.bundle[slices.Index(ca.bundle, ca.cert)], err = extend(*ca.cert, ca.key, v); err != nil {
		return nil, err
	}
	files := []replacement{{filepath.Join(dir, CAFile), ca.BundlePEM()}}
	if _, err := os.Stat(filepath.Join(dir, APICAFile)); !errors.Is(err, fs.ErrNotExist) {
		api, err := apiAuthority(dir)
		if err != nil {
			return nil, err
		}
		cert, err := extend(*api.Leaf, api.PrivateKey.(crypto.Signer), v)
		if err != nil {
			return nil, err
		}
		files = append(files, replacement{filepath.Join(dir, APICAFile), encodeCert(cert)})
	}
	for _, f := range files {
		paths = append(paths, f.path)
	}
	return paths, replaceFiles(files...)
}

func extend(authority x509.Certificate, key crypto.Signer, v Validity) (*x509.Certificate, error) {
	v = v.or(AuthorityLifetime)
	authority.NotBefore, authority.NotAfter = v.NotBefore, v.NotAfter
	return sign(&authority, nil, key.Public(), key)
}
