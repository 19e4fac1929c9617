// This file tests the accepted forms of a webhook's secret, and their signatures.

package signature

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func sign(t *testing.T, secret string) (header, warning string) {
	t.Helper()
	k, err := Parse(secret)
	require.NoError(t, err)
	return k.Sign("id-1", "1700000000", []byte("{}")), k.Warning
}

func TestWebhookSecretsAreParsedInEveryForm(t *testing.T) {
	// From: printf 'id-1.1700000000.{}' | openssl dgst -sha256 -hmac key -binary | base64
	const ofKey = "v1,E98AYSNogJnwNU702HYvoYIu/imf0sHzkTbSuarQAx8="
	for secret, warns := range map[string]string{"key": "lacks the prefix whsec_", "whsec_a2V5": "has 3 bytes"} {
		header, warning := sign(t, secret)
		require.Equal(t, ofKey, header)
		require.Contains(t, warning, warns)
	}

	key := bytes.Repeat([]byte{7}, 32)
	text := base64.StdEncoding.EncodeToString(key)
	want, _ := sign(t, string(key))
	for _, written := range []string{text, strings.TrimRight(text, "="), text[:20] + "\r\n" + text[20:]} {
		header, warning := sign(t, "whsec_"+written)
		require.Equal(t, []string{want, ""}, []string{header, warning})
	}
	header, _ := sign(t, "whsec_"+text+"\nwhsec_a2V5")
	require.Equal(t, want+" "+ofKey, header, "both keys sign during a rotation")

	header, _ = sign(t, "whsk_"+text)
	signed, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(header, "v1a,"))
	require.NoError(t, err)
	require.True(t, ed25519.Verify(ed25519.NewKeyFromSeed(key).Public().(ed25519.PublicKey), []byte("id-1.1700000000.{}"), signed))

	for secret, cause := range map[string]string{"": "empty", "whsec_": "empty", "whsec_a*b": "not base64", "whsk_a2V5": "32 or 64"} {
		_, err := Parse(secret)
		require.ErrorContains(t, err, cause)
	}
}
