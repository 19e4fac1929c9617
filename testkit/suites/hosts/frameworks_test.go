// This file ships Debian's Django and Rails, which refuse every request that does not name their domain.

//go:build hosts

package hosts

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/testkit/internal/neighbours"
)

// Each application has the production settings of its framework's checklist. Its front page fails if VERSION is "broken".
const (
	djangoApplication = `import logging, os
from wsgiref.simple_server import make_server
from django.conf import settings
settings.configure(SECRET_KEY="only-for-tests", ROOT_URLCONF=__name__, ALLOWED_HOSTS=["shop.example.org"], SECURE_SSL_REDIRECT=True,
    SECURE_PROXY_SSL_HEADER=("HTTP_X_FORWARDED_PROTO", "https"),
    MIDDLEWARE=["django.middleware.security.SecurityMiddleware", "django.middleware.common.CommonMiddleware"])
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
def front(request):
    assert os.environ["VERSION"] != "broken"
    return HttpResponse(os.environ["VERSION"])
urlpatterns = [path("", front)]
application = get_wsgi_application()
logging.basicConfig(level=logging.WARNING, format="%(levelname)s %(message)s")
make_server("", 3000, application).serve_forever()
`
	railsApplication = `ENV["RAILS_ENV"] = "production"
require "action_controller/railtie"
require "puma"
require "rack/handler/puma"
class Shop < Rails::Application
  config.eager_load, config.secret_key_base, config.logger = false, "only-for-tests", Logger.new($stderr)
  config.hosts, config.force_ssl = ["shop.example.org"], true
  routes.append { root to: proc { ENV["VERSION"] == "broken" ? raise("broken") : [200, {}, [ENV["VERSION"]]] } }
end
Object.new.extend(Puma::RackHandler).run(Shop.initialize!, Host: "0.0.0.0", Port: 3000)
`
	railsPaths = "/usr/bin/ruby /usr/lib/ruby /usr/lib/*/{ruby,rubygems-integration} /usr/share/{rubygems-integration,zoneinfo}"
)

func TestFrameworksThatCheckTheHostShipWithoutAFile(t *testing.T) {
	t.Parallel()
	s := newOneServer(newBareLab(t, operator, serverPackages))
	s.bringPackage()
	commands := commandsOf(s.inLab.Replace(s.readmeCommands()))
	s.run(commands[0] + commands[1])
	for _, f := range []struct{ name, packages, paths, program, source string }{
		{"django", applicationPackages, frameworkPaths, "python3", djangoApplication},
		{"rails", neighbours.RedminePackages, railsPaths, "ruby", railsApplication},
	} {
		s.pack(debian(t, f.packages), neighbours.Pack(f.paths, "cat >app <<'END'\n"+f.source+"END"), f.name+".tar")
		build := func(version string) {
			s.root(outside, fmt.Sprintf(`cd /srv/share; podman image exists %s || podman import -q %[1]s.tar localhost/%[1]s
printf '%%s\n' 'FROM localhost/%[1]s' 'ENV PATH=/bin VERSION=%s' 'EXPOSE 3000' 'STOPSIGNAL SIGKILL' 'CMD ["%s", "/app"]' |
	podman build -q --pull=never -t localhost/shop:ci -f - $(mktemp -d)
rm shop.tar; podman save -q -o shop.tar localhost/shop:ci; chmod 644 shop.tar`, f.name, version, f.program))
			s.run("cp /srv/share/shop.tar .")
		}
		build(f.name)
		since := s.run("date -u +%FT%TZ | tr -d '\n'")
		s.run(commands[2])
		require.Equal(t, f.name, s.outside.run(visit))
		log := s.run("forgeyard env logs shop/production --since " + since)
		require.Regexp(t, `GET (/ HTTP/1.1" 200|"/")`, log)
		if f.name == "django" { // The later log begins with the broken Django's last lines.
			require.NotRegexp(t, "ERROR|WARNING", log)
		}
		require.NotContains(t, log, "Blocked hosts")

		build("broken")
		s.refuses(commands[2], "answered 500")
		require.Equal(t, f.name, s.outside.run(visit))
	}
}
