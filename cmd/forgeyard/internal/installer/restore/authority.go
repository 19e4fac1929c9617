// This file warns if a restore brings back a certificate authority that was retired after the snapshot was taken.

package restore

import (
	"bytes"
	"context"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/installer/plan"
	"github.com/forgeyard/forgeyard/transport/pki"
)

const retiredAuthorityNote = "the snapshot brings back a retired certificate authority, which %s no longer trusts. " +
	"Its key and all its certificates become valid again, so rotate it again after the restore: forgeyard pki rotate start"

// authorityNotes warns if the backup trusts a CA that was retired after the backup was taken. To find out, it
// compares the backup's CA certificates with possibly newer ones, such as those installed on the machines.
func (r *Restore) authorityNotes(ctx context.Context, machines []plan.Machine) []string {
	restored := trustedBy(r.fleet.Folder.Dir)
	note := func(witness string) []string { return []string{fmt.Sprintf(retiredAuthorityNote, witness)} }
	if hasRetired(restored, trustedBy(r.dir)) {
		return note("the folder " + r.dir)
	}
	for _, m := range machines {
		if slices.ContainsFunc(m.State.Authorities, func(bundle []byte) bool { return hasRetired(restored, bundle) }) {
			return note(m.Host)
		}
	}
	if r.source.snapshot.Newer != "" && hasRetired(restored, r.source.trustedBySnapshot(ctx, r.source.snapshot.Newer)) {
		return note("the newest snapshot")
	}
	return nil
}

// trustedBy returns the ca.crt of a fleet's folder, or nil if there is none.
func trustedBy(dir string) []byte {
	bundle, _ := os.ReadFile(filepath.Join(dir, "pki", pki.CAFile))
	return bundle
}

// hasRetired compares two CA bundles. It reports whether a CA in `restored` has been rotated out of `other`.
// That is so if `other` lacks the CA's key, and has a CA that is at least as new. The first condition rules
// out a CA whose lifetime was only extended. The second rules out a bundle from before a rotation.
func hasRetired(restored, other []byte) bool {
	others := parseBundle(other)
	return slices.ContainsFunc(parseBundle(restored), func(ca *x509.Certificate) bool {
		sameKey := func(c *x509.Certificate) bool {
			return bytes.Equal(c.RawSubjectPublicKeyInfo, ca.RawSubjectPublicKeyInfo)
		}
		notOlder := func(c *x509.Certificate) bool { return !c.NotBefore.Before(ca.NotBefore) }
		return !slices.ContainsFunc(others, sameKey) && slices.ContainsFunc(others, notOlder)
	})
}

// parseBundle parses PEM certificates and skips invalid ones. Unlike pki.ParseAuthorities, it gives access to the
// certificates.
func parseBundle(text []byte) (certs []*x509.Certificate) {
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			certs = append(certs, cert)
		}
	}
	return certs
}
