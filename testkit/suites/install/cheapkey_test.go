//go:build e2e

// This file writes a restic key file that is cheap to decrypt. A key that restic generates costs half
// a second of CPU on every call, and restic has no option to lower that. A test makes many calls.

package install

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/minio/minio-go/v7"
	"github.com/stretchr/testify/require"
	//lint:ignore SA1019 restic's format uses it
	"golang.org/x/crypto/poly1305"
	"golang.org/x/crypto/scrypt"
)

// cheapenKey rewrites the restic repository's key file with a minimal scrypt cost, so that restic
// opens it quickly. The password and master key stay the same. It must not be called during a backup.
func (s backupSite) cheapenKey() {
	const cost = 2
	password, master, _ := strings.Cut(s.restic(`echo "$RESTIC_PASSWORD"; restic cat masterkey --no-lock --quiet`), "\n")
	salt := make([]byte, 64)
	key, err := scrypt.Key([]byte(password), salt, cost, 1, 1, 64)
	require.NoError(s.t, err)
	file, err := json.Marshal(map[string]any{"kdf": "scrypt", "N": cost, "r": 1, "p": 1, "salt": salt, "data": s.encrypt(key, []byte(master))})
	require.NoError(s.t, err)

	ctx, client := s.t.Context(), s.bucket.Client
	for old := range client.ListObjects(ctx, s.bucket.Name, minio.ListObjectsOptions{Prefix: "fleet/keys/"}) {
		require.NoError(s.t, client.RemoveObject(ctx, s.bucket.Name, old.Key, minio.RemoveObjectOptions{}))
	}
	name := fmt.Sprintf("fleet/keys/%x", sha256.Sum256(file))
	_, err = client.PutObject(ctx, s.bucket.Name, name, bytes.NewReader(file), int64(len(file)), minio.PutObjectOptions{SendContentMd5: true})
	require.NoError(s.t, err)
}

// encrypt encrypts text in restic's format: a nonce, the AES-256-CTR ciphertext, and a Poly1305-AES MAC.
func (s backupSite) encrypt(key, text []byte) []byte {
	nonce := bytes.Repeat([]byte{1}, aes.BlockSize)
	block, err := aes.NewCipher(key[:32])
	require.NoError(s.t, err)
	encrypted := make([]byte, len(text))
	cipher.NewCTR(block, nonce).XORKeyStream(encrypted, text)

	block, err = aes.NewCipher(key[32:48])
	require.NoError(s.t, err)
	var macKey [32]byte
	copy(macKey[:16], key[48:])
	block.Encrypt(macKey[16:], nonce)
	var mac [poly1305.TagSize]byte
	poly1305.Sum(&mac, encrypted, &macKey)
	return slices.Concat(nonce, encrypted, mac[:])
}
