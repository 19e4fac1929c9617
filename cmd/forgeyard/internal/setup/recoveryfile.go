// This file reads and writes the recovery file, which holds the credentials for the fleet's backups.
// Users keep old copies in password managers, so its format must stay backward compatible.

package setup

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"filippo.io/age"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/fsm"
	"github.com/forgeyard/forgeyard/roles/fleetbackup"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

var errRecoveryFile = &cluster.Error{
	Kind: cluster.StorageFailure, Code: "FY-FLEET-005", Message: "the recovery file cannot be used",
	Hint: "copy its whole text again; fleet backup --init wrote it, and the fleet's folder has it as " + recoveryName,
}

// recoveryName is the name of the recovery file inside the fleet folder.
const recoveryName = "backup.recovery"

// Recovery is the content of a recovery file, which holds the repository address and the keys needed to restore a fleet from its backup.
type Recovery struct {
	Cluster fsm.ClusterID `json:"cluster"`
	fleetbackup.Repository
	// Key is the private key, in the format of the tool age, that decrypts the backup of the fleet folder.
	// The public key is also kept secret, so that a daemon cannot forge such a backup.
	Key string `json:"folder_key"`
	// PostgreSQL is the oldest major version that a new server needed when the file was written, or 0 if that is unknown.
	PostgreSQL int `json:"postgresql,omitempty"`
}

// PasswordVariable is the key in Recovery.Secrets that holds the password of the restic repository.
const PasswordVariable = "RESTIC_PASSWORD"

// Password returns the repository's password.
func (r Recovery) Password() string { return r.Secrets[PasswordVariable] }

// WithPassword returns a copy with another password.
func (r Recovery) WithPassword(password string) Recovery {
	secrets := map[string]string{}
	maps.Copy(secrets, r.Secrets)
	secrets[PasswordVariable] = password
	r.Secrets = secrets
	return r
}

func (r Recovery) keyID() string { return Digest([]byte("folder key " + r.Key))[:16] }

// text encodes the recovery file. The data between its two markers is base64, so that no change of white space or of
// quotes can alter a value.
func (r Recovery) text() []byte {
	payload, _ := json.MarshalIndent(r, "", " ") // Encoding strings cannot fail.
	text := fmt.Appendf(nil, "This file opens all data and keys of the Forgeyard fleet that is backed up in\n%s\n"+
		"Keep it secret, and away from the fleet's machines. To use it:\nforgeyard fleet restore FILE\n", r.Address)
	if r.PostgreSQL > 0 {
		text = fmt.Appendf(text, "A new server needs PostgreSQL %d or later, or the fleet's version if that was upgraded since.\n", r.PostgreSQL)
	}
	text = append(text, "\nBEGIN FORGEYARD RECOVERY:\n"...)
	for line := range slices.Chunk(base64.StdEncoding.AppendEncode(nil, payload), 64) {
		text = fmt.Appendf(text, "%s\n", line)
	}
	return fmt.Appendf(text, ":END %.8s\n", Digest(payload))
}

var recoveryBlock = regexp.MustCompile(`BEGINFORGEYARDRECOVERY:([^:]*)(?::END([0-9a-f]{8}))?`)

func parseRecovery(text []byte) (r Recovery, err error) {
	invisible := func(c rune) bool { return unicode.IsSpace(c) || unicode.Is(unicode.Cf, c) }
	blocks := recoveryBlock.FindAllStringSubmatch(strings.Join(strings.FieldsFunc(string(userinput.Text(text)), invisible), ""), 2)
	switch {
	case len(blocks) == 0:
		return r, errors.New("the file is not a recovery file, or its line BEGIN FORGEYARD RECOVERY is missing")
	case len(blocks) > 1:
		return r, errors.New("the file contains more than one recovery block")
	case blocks[0][2] == "":
		return r, errors.New("the file is cut off: its last line must be :END and eight digits")
	}
	payload, err := base64.StdEncoding.DecodeString(blocks[0][1])
	if err != nil || !strings.HasPrefix(Digest(payload), blocks[0][2]) || json.Unmarshal(payload, &r) != nil {
		return Recovery{}, errors.New("the file's checksum is wrong, so a part is missing or has been changed")
	}
	return r, r.Check()
}

// ReadRecovery reads a recovery file.
func ReadRecovery(path string) (r Recovery, err error) {
	text, err := textfile.Read(path)
	if err != nil {
		return r, errRecoveryFile.Wrap(err, "")
	}
	r, err = parseRecovery(text)
	if err != nil {
		return r, errRecoveryFile.Because("%s: %v", path, err)
	}
	return r, nil
}

// CheckTarget returns an error if path already exists, unless it is a recovery file with the same key and backup repository as r.
func (r Recovery) CheckTarget(path string) error {
	old, err := ReadRecovery(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && old.Key == r.Key && old.Address == r.Address {
		return nil
	}
	return errRecoveryFile.Because("%s exists, and is not this fleet's recovery file for this backup repository", path).Hinted("name a new file")
}

// Write writes the recovery file.
func (r Recovery) Write(path string) error { return replace(path, r.text(), 0o600) }

// RecoveryFile returns the path of the recovery file in the fleet's folder.
func (b Backup) RecoveryFile() string { return filepath.Join(b.fleet.Dir, recoveryName) }

// HasRecoveryFile reports whether a backup was set up from this folder.
func (b Backup) HasRecoveryFile() bool {
	_, err := os.Stat(b.RecoveryFile())
	return err == nil
}

// NewRecovery reads the recovery file in the fleet's folder. If there is none, it returns a new Recovery with no backup repository set.
func (b Backup) NewRecovery() (Recovery, error) {
	if b.HasRecoveryFile() {
		return ReadRecovery(b.RecoveryFile())
	}
	node, unread := b.fleet.Certificates().Subject(b.fleet.Hosts[0], Daemon)
	//lint:ignore SA1019 the manual decrypts with Debian's age, which has no hybrid keys
	key, err := age.GenerateX25519Identity()
	if err := errors.Join(unread, err); err != nil {
		return Recovery{}, err
	}
	return Recovery{Cluster: node.Cluster, Key: key.String()}, nil
}
