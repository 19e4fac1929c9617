// The folder's part in stored secrets: the daemons' keys, the steps of their rotation, and trusted agents.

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
)

const (
	secretKeysFile = "secret.keys"
	// SecretKeysPath is the default of the setting secrets.keys on a host.
	SecretKeysPath = "/var/lib/forgeyard/identity/" + secretKeysFile
	keysHeading    = "# The keys of stored secrets; the first encrypts. A backup of the database needs the keys of its time.\n"
)

// SecretKeys is the path of the keys that every daemon gets.
func (f Fleet) SecretKeys() string { return filepath.Join(f.Dir, secretKeysFile) }

// nextKey holds the new key from the first step of a rotation to its last, so that a repeated command makes no other.
func (f Fleet) nextKey() string { return f.SecretKeys() + ".next" }

// keyHistory has the digest of every content that SecretKeys has had.
func (f Fleet) keyHistory() string { return f.SecretKeys() + ".sums" }

func standaloneKeys(dir string) string { return filepath.Join(dir, "data", "identity", secretKeysFile) }

func newKeysFile() []byte { return []byte(keysHeading + secret.NewKey() + "\n") }

// HasSecretKeys reports whether the folder has keys. That of an earlier release has none.
func (f Fleet) HasSecretKeys() bool { return exists(f.SecretKeys()) }

// EnableSecrets makes the first agent trusted unless one is, and writes a first key, or takes over a standalone daemon's.
func (f Fleet) EnableSecrets() error {
	if err := f.readDescription(); err != nil {
		return err
	}
	if len(f.TrustedAgents) == 0 && len(f.Agents) > 0 {
		if err := (Fleet{Dir: f.Dir, TrustedAgents: f.Agents[:1]}).Describe(); err != nil {
			return err
		}
	}
	keys, err := os.ReadFile(standaloneKeys(f.Dir))
	if errors.Is(err, fs.ErrNotExist) {
		keys, err = newKeysFile(), nil
	}
	if err != nil {
		return err
	}
	return create(f.SecretKeys(), keys)
}

// writeSecretKeys copies the keys into a daemon's folder.
func (f Fleet) writeSecretKeys(dir string) error {
	keys, err := os.ReadFile(f.SecretKeys())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err == nil {
		_, err = secret.KeyIDs(keys)
	}
	if err != nil {
		return errFolder.Because("%s: %v", f.SecretKeys(), err)
	}
	history := readDigests(f.keyHistory())
	history[Digest(keys)] = Digest(keys)
	return errors.Join(history.write(f.keyHistory()), replace(filepath.Join(dir, secretKeysFile), keys, 0o600))
}

// MayReplaceKeys reports whether a host's keys, by their digest, came from this folder. If not, the folder may be an
// old copy, and installing it would destroy the only key.
func (f Fleet) MayReplaceKeys(digest string) bool {
	return digest == "" || f.HasSecretKeys() && readDigests(f.keyHistory())[digest] != ""
}

// AddNextKey begins a rotation, or goes on with one: the new key is in the folder, and does not encrypt yet unless
// PreferNextKey was called before. It returns the key's id.
func (f Fleet) AddNextKey() (id string, err error) {
	if err := create(f.nextKey(), []byte(secret.NewKey()+"\n")); err != nil {
		return "", err
	}
	return f.placeNextKey(func(keys, next []byte) []byte {
		if bytes.Contains(keys, next) {
			return keys
		}
		return slices.Concat(keys, next)
	})
}

// PreferNextKey makes the new key the one that encrypts. Every daemon must have it by then.
func (f Fleet) PreferNextKey() error {
	_, err := f.placeNextKey(func(keys, next []byte) []byte {
		return slices.Concat([]byte(keysHeading), next, bytes.ReplaceAll(bytes.TrimPrefix(keys, []byte(keysHeading)), next, nil))
	})
	return err
}

// EndRotation lets the next rotation make another key.
func (f Fleet) EndRotation() error { return os.Remove(f.nextKey()) }

func (f Fleet) placeNextKey(place func(keys, next []byte) []byte) (id string, err error) {
	keys, unread := os.ReadFile(f.SecretKeys())
	next, err := os.ReadFile(f.nextKey())
	ids, malformed := secret.KeyIDs(next)
	if err := errors.Join(unread, err, malformed); err != nil || len(ids) != 1 {
		return "", errFolder.Wrap(err, "%s must hold the keys, and %s one new key", f.SecretKeys(), f.nextKey())
	}
	keys = append(bytes.TrimRight(userinput.Text(keys), "\n"), '\n')
	if err := replace(f.SecretKeys(), place(keys, next), 0o600); err != nil {
		return "", err
	}
	return ids[0], f.writeHosts()
}

// trustedSuffix follows a host's label in the id of its trusted agent.
const trustedSuffix = "-trusted"

// ID is the id in a host's certificate for a role other than Daemon.
func (r Role) ID(host string) string {
	if label := Label(host); r == TrustedAgent {
		return label[:min(len(label), 64-len(trustedSuffix))] + trustedSuffix
	}
	return Label(host)
}

// IsAgent reports whether the role runs an agent.
func (r Role) IsAgent() bool { return r == Agent || r == TrustedAgent }

// trustedUnit is the agent's unit for the other user. It has the same flags, unless fleet.yaml has some for it, but not
// the other user's files of secrets.
func (f Fleet) trustedUnit(p page) []byte {
	flags, own := f.agentFlags[p.Host+trustedSuffix]
	if !own {
		for i := 0; i < len(p.AgentFlags); i++ {
			if flag := p.AgentFlags[i]; flag == "--secrets-dir" {
				i++
			} else if !strings.HasPrefix(flag, "--secrets-dir=") {
				flags = append(flags, flag)
			}
		}
	}
	p.AgentFlags, p.Docker = flags, f.dockerUseOf(p.Host, TrustedAgent)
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
