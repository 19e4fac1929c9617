// This file builds container images from Debian's Redmine and Redis packages. Redmine stores its issues in
// PostgreSQL and its uploads in /www/uploads. If REDIS_URL is set, it sends mail through the job queue Sidekiq.

package neighbours

import (
	_ "embed"
	"fmt"
)

// RedminePackages are the Debian packages that PackRedmine and PackRedis need. Debian's set-up of Redmine needs SQLite.
const RedminePackages = "redmine redmine-sqlite ruby-pg ruby-sidekiq puma redis-server"

//go:embed redmine/configure.sh
var configureRedmine string

// PackRedmine returns a script that runs in a Debian with RedminePackages and busybox, and prints the image's files as a tar archive.
func PackRedmine() string {
	return Pack("/usr/bin/{ruby,ruby3.?,bundle,rake,puma,sidekiq} /usr/lib/ruby /usr/lib/*/{ruby,rubygems-integration} "+
		"/usr/share/{redmine,rubygems-integration,zoneinfo}", configureRedmine)
}

// PackRedis is like PackRedmine, for an image that has what forgeyard recipe redis needs.
func PackRedis() string {
	return Pack("/usr/bin/{redis-server,redis-cli,setpriv}", "echo redis:x:999:999::/data:/bin/sh >>etc/passwd; echo redis:x:999: >etc/group; mkdir data")
}

// BuildRedmine returns a script that builds the image localhost/shop:ci with Podman, from the archive made by
// PackRedmine. The script must run as root. If sql is not empty, the image gets an extra migration that executes it.
func BuildRedmine(archive, sql string) string {
	return fmt.Sprintf(`podman image exists localhost/redmine || podman import -q %s localhost/redmine
context=$(mktemp -d); mkdir $context/migrate
[ -z %[2]q ] || echo 'class Tidy < ActiveRecord::Migration[7.2]; def up = execute(%[2]q); end' >$context/migrate/20250201000000_tidy.rb
chmod -R a+rX $context
printf '%%s\n' 'FROM localhost/redmine' 'COPY migrate /usr/share/redmine/db/migrate' 'USER 33:33' 'WORKDIR /usr/share/redmine' \
	'ENV PATH=/bin LANG=C.UTF-8 RAILS_ENV=production RAILS_LOG_TO_STDOUT=1 SCHEMA=/dev/null' 'CMD ["bundle", "exec", "puma", "-p", "3000"]' |
	podman build -q --pull=never -t localhost/shop:ci -f - $context
`, archive, sql)
}
