// This file tests the publishers' configuration.

package config

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPublisherSettingsAreLoadedAndValidated(t *testing.T) {
	load := func(text string) (*Loaded, error) {
		path := filepath.Join(t.TempDir(), "forgeyard.ron")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return Load(Options{File: path})
	}
	l, err := load(`(release: (publishers: [
		Directory(name: "a", path: "/srv/a"),
		{"kind": "S3", "name": "b", "url": "s3://b/c?region=r", "access_key": "env:A", "secret_key": "file:/s"},
		Webhook(name: "c", url: "https://c.example/in", secret: Env("S"), status_url: "https://c.example/{id}"),
	]))`)
	require.NoError(t, err)
	again, err := load(l.Show(false))
	require.NoError(t, err)
	require.Len(t, again.Release.Publishers, 3)
	require.Equal(t, l.Release, again.Release)

	for publishers, cause := range map[string]string{
		`Folder(name: "a", path: "/a")`:                                      "the publisher must be Directory",
		`Directory(name: "../a", path: "/a")`:                                "name must have",
		`Directory(name: "a", path: "a")`:                                    "must be absolute",
		`Directory(name: "a", pth: "/a")`:                                    "did you mean `path`",
		`Directory(name: "a", path: "/a", url: "x")`:                         "only the fields name and path",
		`Directory(name: "a", path: "/a"), Directory(name: "a", path: "/b")`: "two publishers",
		`S3(name: "a", url: "s3://key:secret@b")`:                            "url must be s3://",
		`S3(name: "a", url: "s3://b", access_key: Env("A"))`:                 "or neither",
		`Webhook(name: "a", url: "https://c.example")`:                       "secret is missing",
		`Webhook(name: "a", url: "https://c.example/token")`:                 `"https://c.example/*****"`,
		`Webhook(name: "a", url: "https://c.example", secret: "plain")`:      "expected a reference",
	} {
		_, err := load(`(release: (publishers: [` + publishers + `]))`)
		require.ErrorContains(t, err, cause)
		require.ErrorContains(t, err, "forgeyard.ron:1:")
	}
}

func TestTokensInWebhookURLsAreHidden(t *testing.T) {
	for given, shown := range map[string]string{
		"https://h.example:8443/api/v1/hook":             "https://h.example:8443/api/v1/hook",
		"https://h.example/services/T0123/abcdefghijkl":  "https://h.example/REDACTED/REDACTED/REDACTED",
		"https://h.example/in?token=abc&sig=a/b=&secret": "https://h.example/in?token=REDACTED&sig=REDACTED&REDACTED",
		"https://h.example?key=1":                        "https://h.example?key=REDACTED",
		"https://h.example/bot12:token/{id}?id={id}":     "https://h.example/REDACTED/{id}?id={id}",
		"https://h.example/token-{id}":                   "https://h.example/REDACTED{id}",
	} {
		p := Publisher{Kind: WebhookPublisher, Name: "a", URL: given, StatusURL: given}
		require.Equal(t, `Webhook(name: "a", url: "`+shown+`", status_url: "`+shown+`")`, p.String())
	}
}
