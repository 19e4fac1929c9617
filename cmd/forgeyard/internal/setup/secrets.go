// This file manages the fleet folder's encryption keys for stored secrets, the rotation of those keys, and trusted agents.

package setup

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// SecretKeys manages the file in the fleet folder that holds the encryption keys for stored secrets.
type SecretKeys struct{ fleet Fleet }

// SecretKeys returns the manager of the folder's keys for stored secrets.
func (f Fleet) SecretKeys() SecretKeys { return SecretKeys{fleet: f} }

const (
	secretKeysFile = "secret.keys"
	// SecretKeysPath is the default of the setting secrets.keys on a host.
	SecretKeysPath = "/var/lib/forgeyard/identity/" + secretKeysFile
	keysHeading    = "# The keys of stored secrets; the first encrypts. A backup of the database needs the keys of its time.\n"
)

// File returns the path of the file that holds the encryption keys for secrets. Every daemon gets a copy of that file.
func (k SecretKeys) File() string { return filepath.Join(k.fleet.Dir, secretKeysFile) }

// nextKey returns the file that holds the new key during a rotation, so that a repeated command reuses the key.
func (k SecretKeys) nextKey() string { return k.File() + ".next" }

// keyHistory returns the path of the file that lists the digests of all versions of the key file.
func (k SecretKeys) keyHistory() string { return k.File() + ".sums" }

func standaloneKeys(dir string) string { return filepath.Join(dir, "data", "identity", secretKeysFile) }

func newKeysFile() []byte { return []byte(keysHeading + secret.NewKey() + "\n") }

// Exist reports whether the fleet folder has keys. A folder that was written before Forgeyard 0.4.0 has none.
func (k SecretKeys) Exist() bool { return exists(k.File()) }

// Enable writes the first encryption key for stored secrets, or reuses the keys of a standalone
// daemon. If the fleet has no trusted agent, it adds one on the first agent's machine.
func (k SecretKeys) Enable() error {
	if err := k.fleet.readDescription(); err != nil {
		return err
	}
	if len(k.fleet.TrustedAgents) == 0 && len(k.fleet.Agents) > 0 {
		if err := (Fleet{Dir: k.fleet.Dir, TrustedAgents: k.fleet.Agents[:1]}).Describe(); err != nil {
			return err
		}
	}
	keys, err := textfile.Read(standaloneKeys(k.fleet.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		keys, err = newKeysFile(), nil
	}
	if err != nil {
		return err
	}
	return create(k.File(), keys)
}

// copyTo copies the encryption keys for secrets, if there are any, into a daemon's folder.
func (k SecretKeys) copyTo(dir string) error {
	keys, err := textfile.Read(k.File())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		_, err = secret.KeyIDs(keys)
	}
	if err != nil {
		return errFolder.Because("%s: %v", k.File(), err)
	}
	history := readDigests(k.keyHistory())
	history[Digest(keys)] = Digest(keys)
	return errors.Join(history.write(k.keyHistory()), replace(filepath.Join(dir, secretKeysFile), keys, 0o600))
}

// MayReplace reports whether it is safe to overwrite a machine's key file, which has the given digest. It is safe if the machine has no such file,
// or if the file came from this copy of the fleet folder. Otherwise the folder may be outdated, and the file may hold the only copy of a key.
func (k SecretKeys) MayReplace(digest string) bool {
	return digest == "" || k.Exist() && readDigests(k.keyHistory())[digest] != ""
}

// AddNext begins or resumes a rotation, and returns the new key's id. It adds the key to the folder, but the key is not
// used for encryption until PreferNext has been called.
func (k SecretKeys) AddNext() (id string, err error) {
	if err := create(k.nextKey(), []byte(secret.NewKey()+"\n")); err != nil {
		return "", err
	}
	return k.placeNextKey(func(keys, next []byte) []byte {
		if bytes.Contains(keys, next) {
			return keys
		}
		return slices.Concat(keys, next)
	})
}

// PreferNext moves the new key to the front of the key file, so that it is used to encrypt secrets. Call it only after every daemon has the key.
func (k SecretKeys) PreferNext() error {
	_, err := k.placeNextKey(func(keys, next []byte) []byte {
		return slices.Concat([]byte(keysHeading), next, bytes.ReplaceAll(bytes.TrimPrefix(keys, []byte(keysHeading)), next, nil))
	})
	return err
}

// EndRotation finishes a rotation, so that the next one generates a new key.
func (k SecretKeys) EndRotation() error { return os.Remove(k.nextKey()) }

func (k SecretKeys) placeNextKey(place func(keys, next []byte) []byte) (id string, err error) {
	keys, unread := textfile.Read(k.File())
	next, err := textfile.Read(k.nextKey())
	ids, malformed := secret.KeyIDs(next)
	if err := errors.Join(unread, err, malformed); err != nil || len(ids) != 1 {
		return "", errFolder.Wrap(err, "%s must contain the current keys, and %s must contain exactly one new key", k.File(), k.nextKey())
	}
	keys = append(bytes.TrimRight(userinput.Text(keys), "\n"), '\n')
	if err := replace(k.File(), place(keys, next), 0o600); err != nil {
		return "", err
	}
	return ids[0], k.fleet.HostFiles().writeHosts()
}

// trustedSuffix is appended to a machine's id to form the id of its trusted agent.
const trustedSuffix = "-trusted"

// ID returns the id in the certificate that the given machine has for role r. It does not apply to the Daemon role.
func (r Role) ID(host string) string {
	if label := Label(host); r == TrustedAgent {
		return label[:min(len(label), 64-len(trustedSuffix))] + trustedSuffix
	}
	return Label(host)
}

// IsAgent reports whether the role runs an agent.
func (r Role) IsAgent() bool { return r == Agent || r == TrustedAgent }

// trustedUnit renders the trusted agent's unit. It has the ordinary agent's flags unless fleet.yaml sets others, but
// never that agent's secret files.
func (h HostFiles) trustedUnit(p page) []byte {
	flags, own := h.fleet.agentFlags[p.Host+trustedSuffix]
	if !own {
		for i := 0; i < len(p.AgentFlags); i++ {
			if flag := p.AgentFlags[i]; flag == "--secrets-dir" {
				i++
			} else if !strings.HasPrefix(flag, "--secrets-dir=") {
				flags = append(flags, flag)
			}
		}
	}
	p.AgentFlags, p.Docker = flags, h.dockerUseOf(p.Host, TrustedAgent)
	other := strings.NewReplacer(Agent.user(), TrustedAgent.user(), "Forgeyard agent", "Forgeyard trusted agent")
	return []byte(other.Replace(string(render(string(AgentUnit), p))))
}

// PodmanUsers lists the users of the host's agents if they run containers with Podman.
func (p page) PodmanUsers() (users []string) {
	if p.Podman() {
		users = append(users, Agent.user())
	}
	if p.Trusted && (p.Podman() || strings.Contains(strings.Join(p.agentFlags[p.Host+trustedSuffix], " "), "podman")) {
		users = append(users, TrustedAgent.user())
	}
	return users
}

// add copies into the fleet folder's key file any of the daemons' encryption keys that it lacks. Keys are missing
// if a rotation began after the folder was backed up. The added keys go first, matching their order on the daemons.
func (k SecretKeys) add(daemons []byte) error {
	have, err := textfile.Read(k.File())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var added []byte
	known, err := secret.KeyIDs(have)
	for line := range bytes.Lines(daemons) {
		if ids, _ := secret.KeyIDs(line); len(ids) == 1 && !slices.Contains(known, ids[0]) {
			added, known = append(added, line...), append(known, ids[0])
		}
	}
	if err != nil || added == nil {
		return err
	}
	return replace(k.File(), slices.Concat([]byte(keysHeading), added, bytes.TrimPrefix(userinput.Text(have), []byte(keysHeading))), 0o600)
}
