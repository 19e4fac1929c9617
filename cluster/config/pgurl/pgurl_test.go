// This file tests the forms of connection strings, and that no parameter about TLS is ignored.

package pgurl

import (
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestFormsThatProvidersPrintAreUnderstood(t *testing.T) {
	const plain = "postgres://shop:p%40%20s@db:6/orders?sslmode=require"
	for _, text := range []string{
		plain, plain + "\r\n", `"` + plain + `"`, "'" + plain + "'", "“" + plain + "”", "psql " + plain,
		"$ psql '" + plain + "'", `export DATABASE_URL="` + plain + `"`,
		"postgresql+asyncpg://shop:p%40%20s@db:6/orders?ssl=require",
		"jdbc:postgresql://db:6/orders?user=shop&password=p%40+s&sslmode=require",
		`host=db port = 6 dbname=orders user=shop password='p@ s' sslmode=require`,
		`psql "host=db port=6 dbname=orders user=shop password=p@\ s sslmode=require"`,
	} {
		p, err := Parse(text)
		require.NoError(t, err, text)
		assert.Equal(t, plain, p.URL(), text)
	}
}

func TestRefusalNamesItsCauseAndNoPassword(t *testing.T) {
	for text, cause := range map[string]string{
		"psql -h db -U shop -d hunter":                      "command line",
		"PGPASSWORD=hunter psql -h db":                      "command line",
		"Host=db;Username=shop;Password=hunter":             ".NET",
		"host=db password='hunter":                          "keys and values",
		"mysql://shop:hunter@db/shop":                       "postgres://",
		"postgres://shop:[YOUR-PASSWORD]@db/shop":           "placeholder",
		"postgres://shop:hunter/2@db/shop":                  "%40",
		"postgres://shop:12/hunter@db":                      "%40",
		"postgres://shop:hunter@2@db/shop":                  "%40",
		"postgres://shop:hunter%2@db/shop":                  "%40",
		"postgres://shop@db/shop?sslmode=hunter":            "sslmode",
		"postgres://shop@db/shop?sslidentity=hunter":        "sslidentity",
		"postgres://shop@db/shop?tlsCAFile=hunter":          "tlsCAFile",
		"jdbc:postgresql://db/shop?sslfactory=hunter.Class": "sslfactory",
	} {
		_, err := Parse(text)
		require.ErrorContains(t, err, cause, text)
		assert.NotContains(t, err.Error(), "hunter")
	}
}

func TestEachDriversDemandForTLSIsObeyed(t *testing.T) {
	for query, mode := range map[string]string{
		"ssl=true": "require", "ssl": "require", "ssl=1": "require", "ssl=verify-full": "verify-full",
		"tls=true": "require", "ssl-mode=REQUIRED": "require", "sslMode=VerifyCA": "verify-ca",
		"sslmode=no-verify": "require", "requiressl=1": "require", "ssl=false": "disable",
		"sslaccept=strict": "verify-full", "sslmode=require&sslaccept=accept_invalid_certs": "require",
		"ssl=true&sslmode=prefer": "require", "sslrootcert=system": "verify-full", "pool=5": "",
	} {
		text, err := Normalize("postgres://shop@db/shop?" + query)
		require.NoError(t, err, query)
		p, err := Split(text)
		require.NoError(t, err)
		assert.Equal(t, mode, p["sslmode"], query)
		for key := range p {
			assert.Contains(t, []string{"host", "user", "dbname", "sslmode", "sslrootcert", "pool"}, key)
		}
	}
	for query, mode := range map[string]string{"": "verify-full", "&sslfactory=" + nonValidating: "require"} {
		p, err := Parse("jdbc:postgresql://db/shop?ssl=true" + query)
		require.NoError(t, err)
		assert.Equal(t, mode, p["sslmode"])
	}
}

func TestWrittenURLIsReadAlikeByUsAndByTheDriver(t *testing.T) {
	word := rapid.StringOfN(rapid.RuneFrom([]rune(`ab1 @:/?#%&=+,'"\é`)), 1, 8, -1)
	rapid.Check(t, func(t *rapid.T) {
		p := Parameters{
			"host": rapid.SampledFrom([]string{"db", "::1", "/run/user@1"}).Draw(t, "host"), "port": "6",
			"user": word.Draw(t, "user"), "password": word.Draw(t, "password"), "dbname": "a" + word.Draw(t, "name"),
		}
		read, err := Parse(p.URL())
		require.NoError(t, err)
		require.Equal(t, p, read)
		cfg, err := pgconn.ParseConfig(p.URL())
		require.NoError(t, err)
		require.Equal(t, []string{p["host"], p["user"], p["password"], p["dbname"]},
			[]string{cfg.Host, cfg.User, cfg.Password, cfg.Database})
	})
}
