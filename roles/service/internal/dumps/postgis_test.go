//go:build e2e

// This file tests the dump of a server that is set up as the usual image of PostGIS is.

package dumps

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/sample"
)

func TestPostGISWithTheTigerGeocoderIsRestored(t *testing.T) {
	const ofTheImage = "CREATE EXTENSION postgis_topology CASCADE; CREATE EXTENSION postgis_tiger_geocoder CASCADE"
	old := newServer(t, "first")
	if old.sql("postgres", "SELECT name FROM pg_available_extensions WHERE name = 'postgis_tiger_geocoder'") == "" {
		sample.Unavailable(t, "PostGIS is missing; make programs installs it")
	}
	old.sql("postgres", ofTheImage+"; CREATE TABLE shops AS SELECT ST_Point(1, 2, 4326) AS place")
	s := newServer(t, "first").download(old.dump(Dump(old.rev.Service)))
	s.sql("postgres", ofTheImage)
	require.Empty(t, s.run("", Load(s.rev, aDump)...), "pg_restore loads it at the first attempt")
	s.run("", Checks(s.rev.Service, aDump)[0]...)
	require.Equal(t, "POINT(1 2)|Main", s.sql("postgres",
		"SELECT ST_AsText(place), (normalize_address('1 Main St, Boston, MA')).streetname FROM shops"))
}
