// This file tests how the certificate chain of `forgeyard domain set` is read.

package api

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestDamagedIntermediateCertificateIsRefused(t *testing.T) {
	now := time.Now()
	issue := func(name string) (certificate, key string) {
		public, private, err := ed25519.GenerateKey(rand.Reader)
		require.NoError(t, err)
		template := &x509.Certificate{DNSNames: []string{name}, NotBefore: now.Add(-time.Hour), NotAfter: now.Add(time.Hour)}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
		require.NoError(t, err)
		plain, err := x509.MarshalPKCS8PrivateKey(private)
		require.NoError(t, err)
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: plain}))
	}
	leaf, key := issue("shop.test")
	issuer, _ := issue("issuer.test")
	lines := strings.SplitAfter(issuer, "\n")
	for name, chain := range map[string]string{
		"without its last line":  leaf + strings.Join(lines[:len(lines)-2], ""),
		"without its first line": leaf + strings.Join(lines[1:], ""),
		"without a middle line":  leaf + lines[0] + lines[1] + strings.Join(lines[3:], ""),
		"with a stray character": leaf + lines[0] + ">" + strings.Join(lines[1:], ""),
		"cut, before the leaf":   issuer[:100] + "\n" + leaf,
	} {
		_, _, err := readCertificate("shop.test", model.CertificateRequest{Chain: chain, Key: key}, now)
		require.ErrorContains(t, err, "damaged", name)
	}
	for _, chain := range []string{leaf + issuer, issuer + leaf + key, strings.TrimSpace(leaf) + issuer} {
		text, _, err := readCertificate("shop.test", model.CertificateRequest{Chain: chain, Key: key}, now)
		require.NoError(t, err)
		require.Equal(t, leaf+issuer+key, text)
	}
}
