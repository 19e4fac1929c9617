// This file says where a dump of a database elsewhere was taken, and finds that database in a server again.

package dumps

import (
	"encoding/hex"
	"fmt"
	"strings"
)

// Origin is a database of a server.
type Origin struct {
	System string // the server's system identifier, which a failover keeps
	Name   string
}

// String returns the form of model.Snapshot.Database, which is stored.
func (o Origin) String() string { return o.System + ":" + hex.EncodeToString([]byte(o.Name)) }

// ParseOrigin reads the result of [Origin.String]. It returns false for any other text.
func ParseOrigin(text string) (o Origin, ok bool) {
	system, digits, _ := strings.Cut(text, ":")
	name, err := hex.DecodeString(digits)
	isNumber := system != "" && strings.Trim(system, "-0123456789") == ""
	o = Origin{system, string(name)}
	return o, err == nil && isNumber && o.Name != "" && !strings.Contains(o.Name, "\x00")
}

// ReadOrigin returns the origin in the output of [Database.Dump], or "" if the server does not tell it.
func ReadOrigin(output []string) string {
	for _, line := range output {
		if text, found := strings.CutPrefix(line, "== database: "); found {
			if o, ok := ParseOrigin(text); ok {
				return o.String()
			}
		}
	}
	return ""
}

// OwnedSQL selects the database $1, if it has an id whose [Owner.Mark] is $2. Only its owner can write that.
const OwnedSQL = `
  FROM pg_catalog.pg_database
 WHERE datname::text = $1 AND strpos(E'\n' || pg_catalog.shobj_description(oid, 'pg_database'), E'\n' || $2::text) > 0`

// Mark returns the start of the owner's id in any generation.
func (o Owner) Mark() string { return fmt.Sprintf("forgeyard-id: %s %s ", o.Environment, o.Fleet) }
