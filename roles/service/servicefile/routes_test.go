// This file tests how routes, the exceptions of single_page, and static folders in volumes are read and checked.

package servicefile

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func readRoutes(routes string) (EnvironmentFile, error) {
	const head = "name: shop/production\nhosts: [web]\ndomains: [shop.example.org]\nroutes: "
	return ReadEnvironmentFile("shop.yaml", strings.NewReader(head+routes))
}

func TestRoutesAreParsedAndValidated(t *testing.T) {
	file, err := readRoutes("\n  /api/: api/production\n  /.well-known/openid-configuration: id/live\n  /old: None")
	require.NoError(t, err)
	require.Equal(t, []string{"api/production", "id/live"}, file.Settings.RouteTargets())
	file, err = readRoutes("none")
	require.NoError(t, err)
	require.Equal(t, []string{"routes"}, file.Removes)

	for routes, want := range map[string]string{
		"":                                     "write it like",
		"[/api]":                               "write it like",
		"{/api: }":                             "write it like",
		"{/api: api}":                          "not PROJECT/NAME",
		"{/api: 'http://localhost:8000'}":      "not PROJECT/NAME",
		"{/api: shop/production}":              "single_page_except",
		"{/: a/b}":                             "would leave no path",
		"{api: a/b}":                           "not a path",
		"{/api/*: a/b}":                        "not a path",
		"{/a/../b: a/b}":                       "not a path",
		"{/a%2Fb: a/b}":                        "not a path",
		"{//a: a/b}":                           "not a path",
		"{/a: a/b, /a/: a/c}":                  "the same path",
		"{/.well-known: a/b}":                  "the proxy answers itself",
		"{/.well-known/acme-challenge/x: a/b}": "the proxy answers itself",
		"{/.well-known/forgeyard: a/b}":        "the proxy answers itself",
	} {
		_, err := readRoutes(routes)
		require.ErrorContains(t, err, want, routes)
		require.ErrorContains(t, err, "shop.yaml:4", routes)
	}
	_, err = ReadEnvironment("shop.yaml", strings.NewReader("name: a/a\nhosts: [web]\nlisten: 80\nroutes: {/a: a/b}"))
	require.ErrorContains(t, err, "add domains")
}

func TestOnlyNoneRemovesARoute(t *testing.T) {
	stored := map[string]string{"/api/": "a/a", "/auth": "b/b", "/old": "c/c"}
	merged := model.MergeRoutes(stored, map[string]string{"/api": "d/d", "/old/": model.NoRoute})
	require.Equal(t, map[string]string{"/api": "d/d", "/auth": "b/b"}, merged)
}

func TestStaticFoldersThatCannotWorkAreRefused(t *testing.T) {
	const image = "image: 127.0.0.1:5000/shop:1\nport: 80\nvolumes: {media: /app/media}\n"
	settings := model.Settings{Name: "shop/production", Domains: []string{"shop.example.org"}}
	check := func(s model.Service) error { return s.Validate(nil, settings) }
	const page = "static: 'image:/app/dist'\n"
	for text, want := range map[string]string{
		"static: {/media/: 'image:/app/media'}":                         "lies in a volume",
		"static: {/media/: 'image:/app/media/public/'}":                 "lies in a volume",
		"static: {/media/: 'image:/app/media-kit'}":                     "",
		page + "proxy: {single_page: true, single_page_except: /auth}":  "",
		page + "proxy: {single_page: true, single_page_except: [auth]}": "not a path",
		page + "proxy: {single_page_except: [/auth]}":                   "add single_page: true",
	} {
		if _, err := ReadService("service.yaml", strings.NewReader(image+text), check); want == "" {
			require.NoError(t, err, text)
		} else {
			require.ErrorContains(t, err, want, text)
		}
	}
}
