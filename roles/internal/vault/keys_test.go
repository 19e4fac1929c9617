// This file tests the reading of key files, and that a ciphertext is bound to its associated data.

package vault

import (
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
)

func mustParse(t *testing.T, text string) Keys {
	t.Helper()
	keys, err := ParseKeys([]byte(text))
	require.NoError(t, err)
	return keys
}

func TestParseKeysReturnsValidKeysAndReportsDamagedLines(t *testing.T) {
	first, second := NewKey(), NewKey()
	raw, err := base64.StdEncoding.DecodeString(first)
	require.NoError(t, err)
	ids := []string{mustParse(t, first)[0].ID, mustParse(t, second)[0].ID}
	for name, c := range map[string]struct {
		text    string
		want    []string
		problem string
	}{
		"an empty file":       {"", []string{}, ""},
		"hex has the same id": {hex.EncodeToString(raw), ids[:1], ""},
		"comments":            {"# keys\n\n" + first + " # new\n  " + second + "\n", ids, ""},
		"a file from Windows": {"\ufeff" + first + "\r\n" + second + "\r\n", ids, ""},
		"a key twice":         {first + "\n" + first, ids[:1], ""},
		"a short key":         {hex.EncodeToString(raw[:16]), []string{}, "line 1 is not a key"},
		"a damaged last line": {first + "\n" + second[:20], ids[:1], "line 2 is not a key"},
	} {
		t.Run(name, func(t *testing.T) {
			keys, err := ParseKeys([]byte(c.text))
			require.Equal(t, c.want, keys.IDs())
			if c.problem == "" {
				require.NoError(t, err)
				return
			}
			require.ErrorContains(t, err, c.problem)
			require.NotContains(t, err.Error(), second[:20], "the error quotes a key")
		})
	}
	require.Equal(t, "["+ids[0]+"]", fmt.Sprint(mustParse(t, first)), "a key prints only its id")
}

func TestCiphertextIsBoundToItsSecretsIdentity(t *testing.T) {
	keys := mustParse(t, NewKey()+"\n"+NewKey())
	for name, c := range map[string]struct {
		change func(*version)
		want   error
	}{
		"unchanged, under the older key": {func(*version) {}, nil},
		"another kind":                   {func(v *version) { v.Kind = Repository }, ErrDamaged},
		"another scope":                  {func(v *version) { v.Scope = "shop/staging" }, ErrDamaged},
		"another name":                   {func(v *version) { v.Name = "OTHER" }, ErrDamaged},
		"another version":                {func(v *version) { v.Version++ }, ErrDamaged},
		"a letter moved to the scope":    {func(v *version) { v.Scope, v.Name = v.Scope+"T", "OKEN" }, ErrDamaged},
		"a flipped bit":                  {func(v *version) { v.Ciphertext[15] ^= 1 }, ErrDamaged},
		"a truncated row":                {func(v *version) { v.Ciphertext = v.Ciphertext[:3] }, ErrDamaged},
		"the id of another key":          {func(v *version) { v.KeyID = keys[0].ID }, ErrDamaged},
		"a key that the daemon lacks":    {func(v *version) { v.KeyID = "unknown" }, ErrNoKey},
	} {
		t.Run(name, func(t *testing.T) {
			row := keys[1].encrypt(version{Kind: Environment, Scope: "shop/production", Name: "TOKEN", Version: 3}, "the value")
			require.NotContains(t, string(row.Ciphertext), "the value")
			c.change(&row)
			value, err := keys.decrypt(row)
			require.ErrorIs(t, err, c.want)
			require.Equal(t, c.want == nil, value == "the value")
		})
	}
}

func TestStoringSecretsIsRefusedWhileAKeyFileIsUnusable(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "good"), []byte(NewKey()), 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "damaged"), []byte("no key"), 0o600))
	for name, c := range map[string]struct {
		files    []string
		readable int
		problem  string
	}{
		"one key":                   {[]string{"good"}, 1, ""},
		"no file yet":               {[]string{"absent"}, 0, "has no key"},
		"the first file is absent":  {[]string{"absent", "good"}, 1, "cannot be read"},
		"the first file is damaged": {[]string{"damaged", "good"}, 1, "line 1 is not a key"},
	} {
		t.Run(name, func(t *testing.T) {
			var v Vault
			for _, file := range c.files {
				v.Refs = append(v.Refs, config.SecretRef{Source: config.FromFile, Name: filepath.Join(dir, file)})
			}
			keys, _ := v.Keys()
			require.Len(t, keys, c.readable, "the readable keys still decrypt")
			if c.problem == "" {
				require.NoError(t, v.CanStore())
				return
			}
			require.ErrorIs(t, v.CanStore(), ErrNoKey)
			require.ErrorContains(t, v.CanStore(), c.problem)
		})
	}
}
