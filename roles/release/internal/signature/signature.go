// Package signature reads the secrets of Standard Webhooks and signs with them.
package signature

import (
	"crypto/ed25519"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
)

// The sizes that the standard allows for a symmetric key, in bytes.
const minKey, maxKey = 24, 64

// Keys holds the signing keys, each of which adds one signature to a message. There are several while a secret is
// rotated.
type Keys struct {
	symmetric [][]byte
	private   []ed25519.PrivateKey
	// Warning says how the secret departs from the standard; it never quotes the secret.
	Warning string
}

var prefixed = regexp.MustCompile(`(?:^|\s)(whsec_|whsk_)`)

// Parse reads keys that start with whsec_ (HMAC) or whsk_ (Ed25519), separated by white space. Any other secret is used
// unchanged as one HMAC key.
func Parse(secret string) (k Keys, err error) {
	starts := prefixed.FindAllStringSubmatchIndex(secret, -1)
	switch {
	case secret == "":
		return k, errors.New("the secret is empty")
	case len(starts) == 0 || starts[0][0] != 0:
		return Keys{symmetric: [][]byte{[]byte(secret)}, Warning: "the secret lacks the prefix whsec_, so its text is used unchanged as the key, " +
			"and Standard Webhooks libraries reject the signature; give both sides whsec_ followed by the output of: openssl rand -base64 32"}, nil
	}
	for i, at := range starts {
		end := len(secret)
		if i+1 < len(starts) {
			end = starts[i+1][0]
		}
		// Ignore white space and missing padding, because openssl wraps long lines and some tools omit the padding.
		prefix, text := secret[at[2]:at[3]], strings.Join(strings.Fields(secret[at[3]:end]), "")
		key, err := base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "="))
		if err != nil {
			return Keys{}, fmt.Errorf("the secret starts with %s but is not base64", prefix)
		}
		if err := k.add(prefix, key); err != nil {
			return Keys{}, err
		}
	}
	return k, nil
}

func (k *Keys) add(prefix string, key []byte) error {
	switch {
	case len(key) == 0:
		return errors.New("the secret is empty")
	case prefix == "whsec_":
		k.symmetric = append(k.symmetric, key)
		if len(key) < minKey || len(key) > maxKey {
			k.Warning = fmt.Sprintf("the key after whsec_ has %d bytes, and Standard Webhooks asks for %d to %d; make one with: openssl rand -base64 32",
				len(key), minKey, maxKey)
		}
	case len(key) == ed25519.SeedSize || len(key) == ed25519.PrivateKeySize:
		k.private = append(k.private, ed25519.NewKeyFromSeed(key[:ed25519.SeedSize]))
	default:
		return fmt.Errorf("the key after whsk_ has %d bytes, but an Ed25519 private key has 32 or 64", len(key))
	}
	return nil
}

// Sign returns the value of the header webhook-signature.
func (k Keys) Sign(id, timestamp string, body []byte) string {
	message := append([]byte(id+"."+timestamp+"."), body...)
	var all []string
	for _, key := range k.symmetric {
		mac := hmac.New(sha256.New, key)
		mac.Write(message)
		all = append(all, "v1,"+base64.StdEncoding.EncodeToString(mac.Sum(nil)))
	}
	for _, key := range k.private {
		all = append(all, "v1a,"+base64.StdEncoding.EncodeToString(ed25519.Sign(key, message)))
	}
	return strings.Join(all, " ")
}
