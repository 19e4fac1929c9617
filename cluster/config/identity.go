// This file stores the node's identity on disk. It is written once and is authoritative from then on. Names and addresses are not part of it.

package config

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/forgeyard/forgeyard/cluster/seal"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/transport/atomicfile"
)

// NodeState identifies the node to which a data directory belongs.
type NodeState struct {
	Cluster fsm.ClusterID `json:"cluster"`
	Node    fsm.NodeID    `json:"node"`
}

const (
	nodeStateFile = "node.json"
	nodeStateMax  = 4096 // the maximum size of the identity file, in bytes
)

// IdentityDir is the directory of certificates and the node's identity.
func (c Config) IdentityDir() string { return filepath.Join(c.DataDir, "identity") }

// Persist binds a data directory to a node at its first start, and returns the stored identity at later starts.
// If mustMatch is true, "want" is the identity in the node's certificate. Otherwise it holds new ids
// for a standalone daemon, which are used only if none are stored yet.
//
// A directory that is bound to another node or cluster is refused (FY-CONFIG-006). The only way to replace an identity
// is to enrol again with an empty data directory.
func Persist(dir string, want NodeState, mustMatch bool) (NodeState, error) {
	path := filepath.Join(dir, nodeStateFile)
	have, sealed, err := readNodeState(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		if want.Node.IsZero() || want.Cluster.IsZero() {
			return NodeState{}, errors.New("persist the node's identity: the id must not be zero")
		}
		return want, writeNodeState(dir, path, want)
	case err != nil:
		return NodeState{}, &Error{Code: CodeIdentity, Err: err, Hint: "restore the file from a backup, or enrol the node again with an empty data_dir"}
	case mustMatch && have != want:
		return NodeState{}, otherNode(dir, have, want)
	// Versions before 0.1.0 wrote the identity file without a checksum. Add one, or a corrupted digit would be read as another valid id.
	case !sealed:
		return have, writeNodeState(dir, path, have)
	}
	return have, nil
}

// CheckIdentity reports whether a daemon with the given identity could start on the data directory. It changes nothing.
func CheckIdentity(dir string, want NodeState) error {
	have, _, err := readNodeState(filepath.Join(dir, nodeStateFile))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err == nil && have != want:
		return otherNode(dir, have, want)
	}
	return err
}

func otherNode(dir string, have, want NodeState) error {
	return &Error{
		Code: CodeIdentity,
		Err: fmt.Errorf("%s belongs to node %s of cluster %s; the certificate names node %s of cluster %s",
			dir, have.Node, have.Cluster, want.Node, want.Cluster),
		Hint: fmt.Sprintf("use this node's own certificate, or an empty data_dir for a new node; a standalone daemon keeps its data with "+
			"`forgeyard pki init --cluster-id %s` and `forgeyard pki issue node NAME --id %s`", have.Cluster, have.Node),
	}
}

// readNodeState reads the identity file, and reports whether it had a checksum.
func readNodeState(path string) (s NodeState, sealed bool, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("read the node's identity: %w", err)
		}
	}()
	info, err := os.Stat(path)
	if err != nil {
		return s, false, err
	}
	if info.Size() > nodeStateMax {
		return s, false, fmt.Errorf("the file of pending audit records, %s, is larger than %d bytes", path, nodeStateMax)
	}
	b, err := os.ReadFile(path)
	if err != nil {
		return s, false, err
	}
	line, sealed, err := seal.Open(b)
	if err == nil {
		err = json.Unmarshal(line, &s)
	}
	if err != nil {
		return s, sealed, fmt.Errorf("%s: %w", path, err)
	}
	if s.Node.IsZero() || s.Cluster.IsZero() {
		return s, sealed, fmt.Errorf("%s lacks the node id or the cluster id", path)
	}
	return s, sealed, nil
}

// writeNodeState writes through a synced temporary file, so that a crash leaves
// either nothing or the whole identity.
func writeNodeState(dir, path string, s NodeState) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("persist the node's identity: %w", err)
		}
	}()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	b, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, seal.Add(b), 0o600)
}
