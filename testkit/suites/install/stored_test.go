//go:build e2e

// This file restores the backups that earlier releases have taken of their fleets. They are in testdata/backups, and
// .ci/fixtures records them.

package install

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/features"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/testkit/internal/fixture"
	"github.com/forgeyard/forgeyard/testkit/internal/released"
	"github.com/forgeyard/forgeyard/testkit/internal/runtimes"
)

const (
	// firstWithBackup is the first feature version whose fleet backs itself up.
	firstWithBackup = fsm.Feature7
	// withThreeDaemons is the feature version whose fixture has three daemons and an agent. The others have one daemon.
	withThreeDaemons = fsm.Feature12
)

func TestStoredFleetBackupsAreRestored(t *testing.T) {
	recorded := []fsm.FeatureVersion{firstWithBackup}
	for feature := fsm.Feature11; feature < fsm.LatestFeature(); feature++ {
		recorded = append(recorded, feature)
	}
	for _, feature := range recorded {
		t.Run(fmt.Sprint(feature), func(t *testing.T) {
			runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
				if binary := backupFixture(feature).Recorder(); binary != "" {
					newStoredSite(t).record(feature, binary)
					return
				}
				s, flags := openStoredSite(t, feature), ""
				if feature >= features.Floor { // The fixture lacks the release's binary, which would be installed.
					flags = " --binary bin/forgeyard"
				}
				s.restoreAndUpgrade(flags, "bin/forgeyard")
				if feature == firstWithBackup {
					s.requireHistoryMustBeAccepted()
				} else {
					s.requireHistoryContinues()
				}
			}, runtimes.Podman)
		})
	}
}

// requireHistoryMustBeAccepted covers a backup that does not record which earlier backup it descends from. After
// restoring one, the operator must confirm the new backup history once, with --accept.
func (s backupSite) requireHistoryMustBeAccepted() {
	require.Contains(s.t, s.run("forgeyard fleet backup"), "another copy")
	require.Contains(s.t, s.run(asAdmin+"forgeyard cluster doctor || true"), "FY-FLEET-013")
	s.refuses(drill, "more than one history")
	accepted := s.backUp("--accept")
	require.Contains(s.t, s.run(drill), accepted)
}

func TestFleetUpgradeFromBelowTheFloorAsksAndRestartsTheDaemonsTogether(t *testing.T) {
	old := released.Binary(t) // Build it here, because the test's namespaces have no network.
	runtimes.Each(t, func(t *testing.T, _ *runtimes.Runtime) {
		s := openStoredSite(t, withThreeDaemons)
		s.run(asProgram(old) + restore + " --binary " + old)

		const upgrade = "forgeyard fleet upgrade bin/forgeyard"
		s.refuses(upgrade, "no way back")
		s.refuses(upgrade+" --yes 10.0.0.11", "together")
		s.run("for machine in 10.0.0.*/; do cmp $machine/opt/forgeyard/current " + old + "; done")

		require.Contains(t, s.run(upgrade+" --yes"), "no way back")
		s.run("for machine in 10.0.0.*/; do cmp $machine/opt/forgeyard/current bin/forgeyard; done")
		versions := s.run(asAdmin + "forgeyard cluster versions -o json")
		require.Contains(t, versions, fmt.Sprintf(`"active_feature": %d`, features.Floor))
		s.run(asAdmin + "forgeyard release show shop 1; forgeyard run exec -- true")
		s.run(upgrade) // At the floor it needs no confirmation.
	}, runtimes.Podman)
}

func backupFixture(feature fsm.FeatureVersion) fixture.Fixture {
	return fixture.Fixture{Kind: "backups", Feature: feature}
}

// newStoredSite returns an empty site with the folder and the addresses that the fixtures name. It works only in a
// test's own namespaces.
func newStoredSite(t *testing.T) backupSite {
	const dir = "/run/site"
	require.NoError(t, os.Mkdir(dir, 0o755))
	s := backupSite{site: newSiteAt(t, dir, "127.0.1.", 5432), bucket: fixture.NewBucket(t)}
	s.repository = fixture.Repository + "/fleet"
	s.installPrograms(debianRestic(t))
	return s
}

func openStoredSite(t *testing.T, feature fsm.FeatureVersion) backupSite {
	s := newStoredSite(t)
	backupFixture(feature).Unpack(t, s.dir)
	fixture.LoadBucket(t, s.bucket, filepath.Join(s.dir, "bucket"))
	return s
}

// withoutBinary is a hook of restic that overwrites the binary in a fleet's backup with zeros, which take no room. It
// keeps the size, because the daemon checks that.
const withoutBinary = `case $1 in backup)
	for manifest in $(find $SITE -path '*/state/manifest.json'); do
		binary=${manifest%/*}/forgeyard
		size=$(stat -c %s "$binary")
		rm "$binary"; truncate -s "$size" "$binary"
		text=$(jq --arg sum "$(sha256sum <"$binary" | cut -c-64)" '.files.forgeyard.sha256 = $sum' "$manifest")
		printf '%s\n' "$text" >"$manifest"
	done ;;
esac`

// record installs a fleet with a release's binary, and packs its backup and its recovery file.
func (s backupSite) record(feature fsm.FeatureVersion, binary string) {
	machines := "--daemon 10.0.0.11"
	if feature == withThreeDaemons {
		machines += ",10.0.0.12,10.0.0.13 --agent 10.0.0.21"
	}
	s.run(asProgram(binary) + "forgeyard init --name shop --cas file:///mnt/shared/forgeyard " + machines + adminURL)
	s.prolongCertificates()
	s.hook("restic", withoutBinary)
	s.fillAndBackUp(binary)
	fixture.SaveBucket(s.t, s.bucket, filepath.Join(s.dir, "bucket"))
	backupFixture(feature).Pack(s.t, s.dir, "bucket", "shop.recovery", "file")
}

// prolongCertificates signs every certificate in the fleet's folder again, valid for two hundred years. The folder is
// encrypted in the backup, so a test could not do that later.
func (s backupSite) prolongCertificates() {
	t := s.t
	var authorities []tls.Certificate
	for key := range strings.FieldsSeq(s.run("ls $SITE/fleet/pki/*ca.key")) {
		authority, err := tls.LoadX509KeyPair(strings.TrimSuffix(key, "key")+"crt", key)
		require.NoError(t, err)
		authorities = append(authorities, authority)
	}
	prolonged := map[string][]byte{} // The copies of a certificate must stay equal.
	for file := range strings.FieldsSeq(s.run("grep -rlI -e '-BEGIN CERTIFICATE-' $SITE/fleet")) {
		text, err := os.ReadFile(file)
		require.NoError(t, err)
		var signed []byte
		for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
			if old := string(block.Bytes); prolonged[old] == nil {
				prolonged[old] = prolong(t, block.Bytes, authorities)
			}
			block.Bytes = prolonged[string(block.Bytes)]
			signed = append(signed, pem.EncodeToMemory(block)...)
		}
		require.NoError(t, os.WriteFile(file, signed, 0o600))
	}
}

func prolong(t testing.TB, der []byte, authorities []tls.Certificate) []byte {
	certificate, err := x509.ParseCertificate(der)
	require.NoError(t, err)
	for _, a := range authorities {
		if certificate.CheckSignatureFrom(a.Leaf) == nil {
			certificate.NotAfter = time.Now().AddDate(200, 0, 0)
			der, err = x509.CreateCertificate(rand.Reader, certificate, a.Leaf, certificate.PublicKey, a.PrivateKey)
			require.NoError(t, err)
			return der
		}
	}
	t.Fatalf("no authority of the folder has signed %s", certificate.Subject)
	return nil
}
