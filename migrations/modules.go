// This file applies the database migrations of modules. Each module records its migrations in its own version table, and not in
// coordination.schema_version. The reason is that Forgeyard's first released version refuses a database in which that number is higher than its own.

package migrations

import (
	"context"
	"database/sql"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"regexp"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/pressly/goose/v3"
	"github.com/pressly/goose/v3/database"
)

//go:embed modules/*/*.sql
var moduleSources embed.FS

// Module is a set of goose migrations with its own version table. The migrations may only expand the
// schema, because older Forgeyard versions keep running on it.
type Module struct {
	Name  string // lower-case letters, digits and underscores; at most 32
	Files fs.FS  // the migration files, named NNNN_name.sql, in the root directory
}

// moduleFolders lists the folders below modules/ in the order in which they are applied. Add a new one at the end. The numeric prefixes have no meaning, and
// remain only because released folders cannot be renamed.
var moduleFolders = []string{
	"10_shared",
	"20_operations",
	"25_recovery",
	"30_release",
	"40_deploy",
	"50_migration",
	"60_jobs",
	"70_pools",
	"80_source",
	"90_services",
	"95_flow",
	"96_rejections",
	"97_repositories",
	"97_secrets",
	"98_bases",
	"98_results",
	"99_commands",
	"99_domains",
	"collection",
	"images",
	"traffic",
	"failures",
	"identities",
	"homes",
	"shipments",
	"unattended",
	"snapshots",
	"maintenance",
	"variables",
	"console",
	"digests",
	"undo",
	"drills",
	"attempts",
	"fleetlog",
	"cancellations",
	"copies",
}

// Modules lists this binary's migration modules, in the order in which they are applied.
func Modules() []Module {
	modules := make([]Module, len(moduleFolders))
	for i, folder := range moduleFolders {
		modules[i].Name = strings.TrimLeft(folder, "0123456789_")
		modules[i].Files, _ = fs.Sub(moduleSources, "modules/"+folder) // Sub fails only for an invalid path.
	}
	return modules
}

// VersionTable records which of the module's migrations a database has.
func (m Module) VersionTable() string { return VersionTable + "_" + m.Name }

// Version is the number of the module's newest migration.
func (m Module) Version() int64 {
	files, _ := fs.Glob(m.Files, "*.sql") // Glob fails only for an invalid pattern.
	var newest int64
	for _, f := range files {
		if v, err := goose.NumericComponent(f); err == nil {
			newest = max(newest, v)
		}
	}
	return newest
}

// TooOldError means that this binary is too old for the database. A later cleanup migration (a
// contract step) has removed something that the binary needs.
type TooOldError struct {
	Module        string
	Needs, Binary int64  // Needs is the module version that the database requires. Binary is the version in this binary.
	OldestBuild   string // the oldest Forgeyard version that has the required module version
}

func (e *TooOldError) Error() string {
	return fmt.Sprintf("the database needs build %s or later (module %s at version %d); this binary has version %d of it",
		e.OldestBuild, e.Module, e.Needs, e.Binary)
}

var moduleName = regexp.MustCompile(`^[a-z][a-z0-9_]{0,31}$`)

// checkFloor returns an error if the database requires a newer Forgeyard version than this one. If the
// table of minimum versions does not exist yet, any version may run.
func checkFloor(ctx context.Context, db *sql.DB) error {
	known := map[string]int64{}
	for _, m := range Modules() {
		known[m.Name] = m.Version()
	}
	rows, err := db.QueryContext(ctx, "SELECT module, version, oldest_build FROM coordination.schema_floor")
	if pg := (*pgconn.PgError)(nil); errors.As(err, &pg) && pg.Code == "42P01" {
		return nil
	} else if err != nil {
		return fmt.Errorf("read the minimum Forgeyard version that the schema requires: %w", err)
	}
	defer rows.Close()
	for rows.Next() {
		var floor TooOldError
		if err := rows.Scan(&floor.Module, &floor.Needs, &floor.OldestBuild); err != nil {
			return fmt.Errorf("read the minimum Forgeyard version that the schema requires: %w", err)
		}
		if floor.Binary = known[floor.Module]; floor.Binary < floor.Needs {
			return &floor
		}
	}
	return rows.Err()
}

// up applies the migrations that the database lacks. A database with newer migrations is accepted, because those only add to the schema.
func (m Module) up(ctx context.Context, db *sql.DB, wait time.Duration) (int, error) {
	if !moduleName.MatchString(m.Name) {
		return 0, fmt.Errorf("module name %q does not match %s", m.Name, moduleName)
	}
	p, err := provider(db, m.VersionTable(), m.Files)
	if err != nil {
		return 0, fmt.Errorf("module %s: %w", m.Name, err)
	}
	have, want, err := p.GetVersions(ctx)
	if err != nil {
		return 0, fmt.Errorf("schema version of module %s: %w", m.Name, err)
	}
	if have >= want {
		return 0, nil
	}
	if err := awaitDumps(ctx, db, wait); err != nil {
		return 0, err
	}
	if _, err := db.ExecContext(ctx, "GRANT SELECT ON "+m.VersionTable()+" TO "+AppRole); err != nil {
		return 0, fmt.Errorf("version table of module %s: %w", m.Name, err)
	}
	done, err := p.Up(ctx)
	if err != nil {
		return len(done), fmt.Errorf("migrate module %s: %w", m.Name, err)
	}
	return len(done), nil
}

func provider(db *sql.DB, table string, files fs.FS) (*goose.Provider, error) {
	// Pass the SQL dialect to goose's version store. goose.NewProvider must then be called without a dialect.
	versions, err := database.NewStore(goose.DialectPostgres, table)
	if err != nil {
		return nil, fmt.Errorf("version table: %w", err)
	}
	p, err := goose.NewProvider(goose.DialectCustom, db, files, goose.WithStore(versions), goose.WithDisableGlobalRegistry(true))
	if err != nil {
		return nil, fmt.Errorf("read migrations: %w", err)
	}
	return p, nil
}
