// This file gathers facts about a node's machine: certificates, disk, snapshots and socket buffers. It needs no running daemon.

package doctor

import (
	"bytes"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"hash/crc64"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/transport/pki"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Inspect collects diagnostic information about this machine's data directory and certificates. id is
// nil if the node has no certificate, and caFile may be empty. Inspect blocks if the disk hangs.
func Inspect(dataDir string, id *pki.Identity, caFile string) diagnosis.MachineFacts {
	m := diagnosis.MachineFacts{DataDir: dataDir, Snapshot: newestSnapshot(filepath.Join(dataDir, "raft"))}
	if id != nil {
		for _, e := range id.Expiries() { // Call Expiries first, because it reloads certificate files that have been replaced.
			switch e.What {
			case pki.APICertificate:
				m.APICertExpires = e.At
			case pki.APIAuthority:
				m.APIAuthorityExpires = e.At
			}
		}
		m.CertExpires, m.AuthorityExpires = id.Leaf().NotAfter, authorityExpiry(caFile)
		if err := id.LastError(); err != nil {
			m.CertError = err.Error()
		}
	}
	if err := measureDisk(&m); err != nil {
		m.DiskError = err.Error()
	}
	if text, err := os.ReadFile("/proc/sys/net/core/rmem_max"); err == nil {
		m.UDPBuffer, _ = strconv.Atoi(strings.TrimSpace(string(text))) // 0 means unknown.
	}
	return m
}

// authorityExpiry returns the latest expiry time among the CA certificates in a file. During a CA
// rotation the file holds two, and the old CA's expiry is no cause for alarm.
func authorityExpiry(file string) (last time.Time) {
	// The error is ignored here, because the node's Identity already reports an unreadable CA file.
	text, _ := textfile.Read(file)
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		if c, err := x509.ParseCertificate(block.Bytes); err == nil && c.NotAfter.After(last) {
			last = c.NotAfter
		}
	}
	return last
}

func measureDisk(m *diagnosis.MachineFacts) error {
	var fs syscall.Statfs_t
	if err := syscall.Statfs(m.DataDir, &fs); err != nil {
		return fmt.Errorf("%s: %w", m.DataDir, err)
	}
	m.DiskFree, m.DiskSpace = fs.Bavail*uint64(fs.Bsize), measureSpace(m.DataDir)
	probe := DiskProbe{Dir: m.DataDir}
	defer probe.Close()
	began := time.Now()
	err := probe.Run()
	m.Fsync = time.Since(began)
	return err
}

// newestSnapshot reads the newest snapshot of hashicorp/raft's file store and verifies its checksum.
func newestSnapshot(raftDir string) (newest diagnosis.Snapshot) {
	dirs, _ := os.ReadDir(filepath.Join(raftDir, "snapshots")) // The directory may not exist yet.
	for _, d := range dirs {
		// A snapshot's directory is named TERM-INDEX-MILLISECONDS, with the suffix ".tmp" while it is being written.
		parts := strings.Split(d.Name(), "-")
		if len(parts) != 3 {
			continue
		}
		index, err1 := strconv.ParseUint(parts[1], 10, 64)
		ms, err2 := strconv.ParseInt(parts[2], 10, 64)
		if err1 != nil || err2 != nil || index < newest.Index {
			continue
		}
		dir := filepath.Join(raftDir, "snapshots", d.Name())
		newest = diagnosis.Snapshot{Index: index, Taken: time.UnixMilli(ms).UTC()}
		var err error
		if newest.Size, err = verifySnapshot(dir); err != nil {
			if _, gone := os.Stat(dir); gone == nil { // A missing directory means that Raft has just pruned the snapshot.
				newest.Damage = err.Error()
			}
		}
	}
	return newest
}

func verifySnapshot(dir string) (size int64, err error) {
	text, err := os.ReadFile(filepath.Join(dir, "meta.json"))
	if err != nil {
		return 0, err
	}
	var meta struct{ CRC []byte }
	if err := json.Unmarshal(text, &meta); err != nil {
		return 0, fmt.Errorf("%s/meta.json: %w", dir, err)
	}
	state, err := os.ReadFile(filepath.Join(dir, "state.bin")) // Reading the whole file is safe, because it has at most 1 MiB.
	if err != nil {
		return 0, err
	}
	sum := crc64.New(crc64.MakeTable(crc64.ECMA))
	sum.Write(state)
	if !bytes.Equal(sum.Sum(nil), meta.CRC) {
		return int64(len(state)), fmt.Errorf("%s/state.bin does not match its checksum", dir)
	}
	return int64(len(state)), nil
}
