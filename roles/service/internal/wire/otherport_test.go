// This file tests the different ways in which a setting can refer to another environment's port.

package wire

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

func TestVariableCannotPointAtTheWrongEnvironmentsPort(t *testing.T) {
	others := []OtherPort{{Name: "db", Used: "db/staging", UsedPort: "5433", Other: "db/production", Port: "5432"}}
	for lines, refused := range map[string]bool{
		"URL=postgres://shop:hidden@db:5432/shop":        true,
		"URL=postgres://shop:hidden@db/shop":             true,
		"URL=jdbc:postgresql://db/shop?password=hidden":  true,
		"DSN=host=db port=5432 password=hidden":          true,
		"DSN=Host=db;Password=hidden":                    true,
		"DSN=shop:hidden@tcp(db:5432)/shop":              true,
		"GITEA__database__HOST=db:5432":                  true,
		"DATABASE_HOST=db\nDATABASE_PORT=5432":           true,
		"PGHOST=db":                                      true,
		"PGHOST=db\nPGPORT=5433":                         false,
		"URL=postgres://shop:hidden@db:5433/shop":        false,
		"URL=postgres://db/shop?port=5433":               false,
		"URL=postgres://db/shop\nPGPORT=5433":            false,
		"URL=postgres://db:5432@elsewhere/shop":          false,
		"URL=postgres://mydb:5432/db":                    false,
		"URL=postgres://db.example.org/shop":             false,
		"URL=redis://db\nOTHER=db:54321\nSESSIONS_IN=db": false,
	} {
		values := map[string]string{}
		for line := range strings.SplitSeq(lines, "\n") {
			name, value, _ := strings.Cut(line, "=")
			values[name] = value
		}
		err := CheckPorts(others, model.Revision{}, values)
		require.Equal(t, refused, err != nil, lines)
		require.Equal(t, err, CheckPorts(others, model.Revision{Env: values}, nil), lines)
		require.NotContains(t, fmt.Sprint(err), "hidden")
	}
}
