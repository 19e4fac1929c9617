// This file tests the routes of domains, and what they refuse.

package api

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/secret"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

func selfSigned(w *world, name string, life time.Duration) model.CertificateRequest {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))(w)
	template := &x509.Certificate{DNSNames: []string{name}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(life)}
	return model.CertificateRequest{
		Chain: string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: must(x509.CreateCertificate(rand.Reader, template, template, key.Public(), key))(w)})),
		Key:   string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))(w)})),
	}
}

func askDomains(w *world) {
	const wildcard = "*.example.org"
	ctx, good := w.ctx, selfSigned(w, wildcard, 1000*time.Hour)
	require.NoError(w.t, os.WriteFile(w.SecretKeyFile(), []byte(secret.NewKey()), 0o600))
	for why, in := range map[string]model.CertificateRequest{
		"no certificate in PEM":     {Chain: good.Key, Key: good.Chain},
		"belongs to no certificate": {Chain: good.Chain, Key: selfSigned(w, wildcard, time.Hour).Key},
		"not for *.example.org":     selfSigned(w, "shop.example.org", time.Hour),
		"is valid from":             selfSigned(w, wildcard, -time.Minute),
	} {
		_, err := w.admin.SetCertificate(ctx, wildcard, in)
		assert.ErrorContains(w.t, err, why)
	}
	good.Chain = selfSigned(w, "an.intermediate", time.Hour).Chain + good.Chain
	assert.Equal(w.t, model.DomainUnused, must(w.admin.SetCertificate(ctx, wildcard, good))(w).Domains[0].State)

	shop := model.Settings{Name: "shop/production", Hosts: []string{"env=named"}, Domains: []string{"shop.example.org"}}
	_, err := w.admin.SetEnvironment(ctx, shop)
	assert.ErrorContains(w.t, err, "no ACME account")
	shop.TLS = model.TLSOwn
	team := must(client.NewWithTransport([]string{"http://localhost"}, bearer{w.token("named", "env.manage:shop", "env.read:shop"), w.Nodes[0].Client().Transport}))(w)
	_, err = team.SetEnvironment(ctx, shop)
	assert.ErrorContains(w.t, err, "covered by a stored certificate")
	assert.Equal(w.t, wildcard, must(w.admin.SetEnvironment(ctx, shop))(w).Domains[0].Certificate.Name)
	_, err = team.SetCertificate(ctx, wildcard, good)
	assert.ErrorContains(w.t, err, "lacks the permission")
	other := shop
	other.Name = "named/other"
	_, err = w.admin.SetEnvironment(ctx, other)
	assert.ErrorContains(w.t, err, "belongs to shop/production")
	_, err = w.admin.RemoveCertificate(ctx, wildcard)
	assert.ErrorContains(w.t, err, "has no other certificate")

	w.ok(w.api.SetCertificate(ctx, shop.Domains[0], good))
	assert.Equal(w.t, shop.Domains[0], must(w.api.Domains(ctx))(w).Domains[0].Certificate.Name, "the name's own wins")
	_, err = w.api.RemoveCertificate(ctx, shop.Domains[0])
	assert.ErrorContains(w.t, err, "has no other certificate", "a limited caller must not fall back to the wildcard's key")
	w.ok(w.admin.RemoveCertificate(ctx, shop.Domains[0]))
	w.ok(w.admin.DeleteEnvironment(ctx, shop.Name))
	assert.Empty(w.t, must(w.admin.RemoveCertificate(ctx, wildcard))(w).Domains)
}
