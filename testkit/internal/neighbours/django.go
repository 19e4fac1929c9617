// This file builds a container image of the application in the folder "django", with Debian's Django and gunicorn.
// It stores its orders in DATABASE_URL, or else in SQLite in /www/uploads, and answers only to ALLOWED_HOSTS.

package neighbours

import (
	_ "embed"
	"fmt"
	"strings"
)

// DjangoPackages are the Debian packages that PackDjango needs.
const DjangoPackages = "python3-django python3-dj-database-url python3-psycopg python3-gunicorn"

var (
	//go:embed django/manage.py
	djangoSource string
	//go:embed django/0001_initial.py
	djangoSchema string
)

// PackDjango returns a script that prints the image's files as a tar archive. It runs in a Debian with DjangoPackages.
func PackDjango() string {
	// psycopg calls ldconfig to find libpq.
	const paths = "/usr/bin/python3 /usr/lib/python3 /usr/lib/python3.* /usr/lib/*/libpq.so.5 " +
		"/usr/sbin/ldconfig /etc/ld.so.cache"
	return Pack(paths, `ln -s usr/sbin .; ln -s python3 usr/bin/python; rm -r usr/lib/python3/*/django/contrib/*/locale
[ ! -d /usr/share/zoneinfo ] || cp --parents -r /usr/share/zoneinfo . # Django 3 needs it.
install -d -o 33 -g 33 www/uploads; mkdir -p app/shop/migrations; touch app/shop{,/migrations}/__init__.py
cat >app/manage.py <<'END'
`+djangoSource+`END
cat >app/shop/migrations/0001_initial.py <<'END'
`+djangoSchema+"END")
}

// BuildDjango returns a script that builds the image localhost/shop:ci with Podman, from the archive of PackDjango.
// The script must run as root. The application answers /up with the version. If there are statements, the image has
// one more migration, which runs them without a transaction.
func BuildDjango(archive, version string, statements ...string) string {
	migration := ""
	if len(statements) > 0 {
		migration = fmt.Sprintf(`cat >$context/migrations/0002_%s.py <<'END'
from django.db import migrations
class Migration(migrations.Migration):
    atomic, dependencies = False, [("shop", "0001_initial")]
    operations = [migrations.RunSQL(["%s"])]
END`, version, strings.Join(statements, `", "`))
	}
	return fmt.Sprintf(`podman image exists localhost/django || podman import -q %s localhost/django
context=$(mktemp -d); mkdir $context/migrations
%s
chmod -R a+rX $context
printf '%%s\n' 'FROM localhost/django' 'COPY migrations /app/shop/migrations' 'USER 33:33' 'WORKDIR /app' \
	'ENV PATH=/bin VERSION=%s' 'EXPOSE 3000' \
	'CMD ["python", "-m", "gunicorn", "-b", ":3000", "--forwarded-allow-ips", "*", "manage"]' |
	podman build -q --pull=never -t localhost/shop:ci -f - $context
`, archive, migration, version)
}
