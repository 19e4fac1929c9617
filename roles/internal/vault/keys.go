// This file contains the daemon's keys: their text form, their ids, and encryption under them.

package vault

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

const keySize = 32

// Key is one AES-256 key. It never prints its bytes.
type Key struct {
	ID   string // derived from the key, so that two keys cannot share one
	aead cipher.AEAD
}

func (k Key) String() string { return k.ID }

// NewKey returns a random key as a line of a key file.
func NewKey() string {
	raw := make([]byte, keySize)
	_, _ = rand.Read(raw) // rand.Read never fails.
	return base64.StdEncoding.EncodeToString(raw)
}

// Keys is a list of keys. The first one encrypts new values.
type Keys []Key

// ParseKeys reads a key file: one key on each line, in base64 or hex, and comments that begin with #.
func ParseKeys(text []byte) (keys Keys, err error) {
	for i, line := range strings.Split(string(userinput.Text(text)), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		raw, err := hex.DecodeString(line)
		if err != nil {
			raw, err = base64.StdEncoding.DecodeString(line)
		}
		if err != nil || len(raw) != keySize {
			return keys, fmt.Errorf("line %d is not a key of %d bytes in base64 or hex", i+1, keySize)
		}
		block, _ := aes.NewCipher(raw)                 // NewCipher cannot fail, because the key's size has been checked.
		aead, _ := cipher.NewGCMWithRandomNonce(block) // It cannot fail for AES.
		mac := hmac.New(sha256.New, raw)
		mac.Write([]byte("the id of a key for stored secrets"))
		keys = append(keys, Key{ID: hex.EncodeToString(mac.Sum(nil)[:8]), aead: aead})
	}
	return keys, nil
}

// readKeys returns the readable keys, and an error that describes the others. If there is only one key
// file and it does not exist, that is not an error: a fleet needs no key until it stores its first secret.
func readKeys(refs []config.SecretRef) (keys Keys, err error) {
	for _, ref := range refs {
		text, unread := ref.Read()
		if errors.Is(unread, fs.ErrNotExist) && len(refs) == 1 {
			break
		}
		more, malformed := ParseKeys(text)
		if malformed != nil {
			malformed = fmt.Errorf("%s: %w", ref, malformed)
		}
		keys, err = append(keys, more...), errors.Join(err, unread, malformed)
	}
	return keys, err
}

// IDs lists the keys' ids in order. It is never nil.
func (keys Keys) IDs() []string {
	ids := []string{}
	for _, k := range keys {
		if !slices.Contains(ids, k.ID) {
			ids = append(ids, k.ID)
		}
	}
	return ids
}

// version is a row of forge.secret_versions.
type version struct {
	Kind       Kind
	Scope      string
	Name       string
	Version    int64
	KeyID      string
	Ciphertext []byte
}

// place returns the associated data for encryption. It identifies the row, so that a ciphertext cannot be decrypted in any other row.
func (v version) place() []byte {
	return fmt.Appendf(nil, "%s\x00%s\x00%s\x00%d", v.Kind, v.Scope, v.Name, v.Version)
}

func (k Key) encrypt(v version, value string) version {
	v.KeyID, v.Ciphertext = k.ID, k.aead.Seal(nil, nil, []byte(value), v.place())
	return v
}

func (keys Keys) decrypt(v version) (string, error) {
	i := slices.IndexFunc(keys, func(k Key) bool { return k.ID == v.KeyID })
	if i < 0 {
		return "", ErrNoKey.Because("the secret %s is encrypted under the key %s, which this daemon lacks", v.Name, v.KeyID)
	}
	value, err := keys[i].aead.Open(nil, nil, v.Ciphertext, v.place())
	if err != nil {
		return "", ErrDamaged.Because("version %d of the secret %s of %s %s does not decrypt", v.Version, v.Name, v.Kind, v.Scope)
	}
	return string(value), nil
}
