// This file tests the verification of each forge's webhook signature or token.

package hooksig

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestEachForgesSignatureIsVerified(t *testing.T) {
	sign := func(text string) string {
		mac := hmac.New(sha256.New, []byte("secret"))
		mac.Write([]byte(text))
		return fmt.Sprintf("%x", mac.Sum(nil))
	}
	const form = "payload=%7B%22a%22%3A+1%7D"
	for _, c := range []struct {
		header, value, body string
		valid               bool
	}{
		{"X-Hub-Signature-256", "sha256=" + sign("{}"), "{}", true},
		{"X-Hub-Signature-256", "SHA256=" + strings.ToUpper(sign(form)), form, true},
		{"X-Gitea-Signature", sign(`{"a": 1}`), form, true},
		{"X-Forgejo-Signature", sign("{}"), "{}", true},
		{"X-Gitlab-Token", "secret", "{}", true},
		{"X-Gitlab-Token", "other", "{}", false},
		{"X-Gitea-Signature", sign(""), "{}", false},
		{"X-Gitea-Signature", sign("{}") + "zz", "{}", false},
		{"X-Gitea-Signature", sign(`{"a": 1}`), form + "&more=1", false},
	} {
		h := http.Header{}
		h.Set(c.header, c.value)
		valid, err := Of(h).Verify([]byte("secret"), strings.NewReader(c.body))
		require.NoError(t, err)
		require.Equal(t, c.valid, valid, c)
	}
	valid, _ := Proof{}.Verify(nil, strings.NewReader(""))
	require.False(t, valid)
}
