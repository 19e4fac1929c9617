// The console module, with the API's own description.

package daemon

import (
	"context"
	"net/http"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/openapi"
)

func (d *Daemon) consoleModule(context.Context) (Module, error) {
	api := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { d.api.ServeInternal(w, r) }) // the server is made later
	c := console.New(console.Config{API: api, Backend: d.backend, Identity: d.out.Identity, Go: d.work.Go, Now: d.out.Now})
	mounted := func() []access.Route { shared, _ := d.api.Routes(); return shared }
	return Module{Name: "console", Routes: append(c.Routes(), openapi.Route(mounted, d.out.Version.Version))}, nil
}
