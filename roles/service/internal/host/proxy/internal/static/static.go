// Package static serves the files of a release.
package static

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/exchange"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/proxy/internal/paths"
	"github.com/forgeyard/forgeyard/roles/service/internal/host/routes"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Files serves static files from the folder that holds all revisions.
type Files struct{ *os.Root }

// Handler returns middleware that serves a request from the route's static files, or calls next if no file matches.
func (files Files) Handler(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		if x := exchange.Of(w); x.Route.Static != nil {
			x.Local = true
			if files.serve(w, req, x.Route) {
				return
			}
			x.Local = false
		}
		next.ServeHTTP(w, req)
	})
}

// isPrivate reports whether a file must not be served because it probably ended up in the folder by accident, as .env would be.
func isPrivate(m routes.Mount, name string) bool {
	return m.Folder == "." && name == model.DefaultServiceFile || slices.ContainsFunc(strings.Split(name, "/"), func(part string) bool {
		return strings.HasPrefix(part, ".") && part != ".well-known"
	})
}

// open opens a file of a static mount, and follows no symlink out of the mount's folder. The caller closes the file.
func (files Files) open(m routes.Mount, revision, name string) (*os.File, fs.FileInfo, error) {
	tree, err := files.OpenRoot(revision)
	if err != nil {
		return nil, nil, err
	}
	defer tree.Close()
	folder, err := tree.OpenRoot(m.Folder)
	if err != nil {
		return nil, nil, err
	}
	defer folder.Close()
	f, err := folder.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // O_NONBLOCK, so that a named pipe in the file's place cannot block
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, nil, errors.Join(err, fs.ErrNotExist, f.Close())
	}
	return f, info, nil
}

// serve answers the request from a static file, and reports whether it did. The mounts are sorted with the longest prefix first.
func (files Files) serve(w http.ResponseWriter, req *http.Request, route *routes.Route) bool {
	if req.Method != http.MethodGet && req.Method != http.MethodHead {
		return false
	}
	for _, m := range route.Static {
		name, below := strings.CutPrefix(req.URL.Path, m.Prefix)
		index := name == "" || strings.HasSuffix(name, "/")
		if index {
			name += "index.html"
		}
		if !below || !fs.ValidPath(name) || isPrivate(m, name) {
			continue
		}
		for i, revision := range m.Revisions {
			if i == 1 && !hasHash(name) {
				break
			}
			if f, info, err := files.open(m, revision, name); err == nil {
				defer f.Close()
				setCacheControl(w.Header(), route.Settings.CacheControl, name)
				send(m, w, req, revision, f, info)
				return true
			}
		}
		if f, _, err := files.open(m, m.Revisions[0], name+"/index.html"); err == nil {
			_ = f.Close()
			to := url.URL{Path: req.URL.Path + "/", RawQuery: req.URL.RawQuery}
			http.Redirect(w, req, to.String(), http.StatusMovedPermanently)
			return true
		}
		if route.Settings.SinglePage && asksForPage(req) && !isExcepted(route.Settings, req) {
			if f, info, err := files.open(m, m.Revisions[0], "index.html"); err == nil {
				defer f.Close()
				w.Header().Set("Vary", "Accept")
				setCacheControl(w.Header(), route.Settings.CacheControl, info.Name())
				send(m, w, req, m.Revisions[0], f, info)
				return true
			}
		}
	}
	return false
}

// asksForPage reports whether a request is a browser's navigation to a route of a single-page application, rather than a request for a missing file.
func asksForPage(req *http.Request) bool {
	return strings.Contains(req.Header.Get("Accept"), "text/html") && mime.TypeByExtension(path.Ext(req.URL.Path)) == ""
}

// isExcepted reports whether proxy.single_page_except leaves a request's path to the process.
func isExcepted(settings model.Proxy, req *http.Request) bool {
	contains := func(prefix string) bool { return paths.Contains(prefix, req.URL.Path) }
	return settings.SinglePageExcept != nil && slices.ContainsFunc(*settings.SinglePageExcept, contains)
}

// setCacheControl applies proxy.cache_control to a file. A cached page would hide the next deployment, so browsers must revalidate HTML pages.
func setCacheControl(h http.Header, value, name string) {
	if value == "" {
		return
	}
	if strings.HasPrefix(mime.TypeByExtension(path.Ext(name)), "text/html") && !strings.Contains(value, "no-store") {
		value = "no-cache"
	}
	h.Set("Cache-Control", value)
}

// send serves a file. It omits Last-Modified, because a file's time differs between hosts, and goes backwards in a
// rollback.
func send(m routes.Mount, w http.ResponseWriter, req *http.Request, revision string, f *os.File, info fs.FileInfo) {
	tag := fmt.Sprintf("%.16s-%x", path.Base(revision), info.Size())
	if m.Mutable {
		tag += fmt.Sprintf("-%x", info.ModTime().UnixNano())
	}
	w.Header().Set("ETag", `"`+tag+`"`)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	http.ServeContent(w, req, info.Name(), time.Time{}, f)
}

// SendErrorPage answers with the service's own error page, and reports whether there is one.
func (files Files) SendErrorPage(w *exchange.Exchange, status int) bool {
	page := w.Route.Settings.ErrorPage
	for _, m := range w.Route.Static {
		name, below := strings.CutPrefix(page, m.Prefix)
		if !below || isPrivate(m, name) {
			continue
		}
		if f, _, err := files.open(m, m.Revisions[0], name); err == nil {
			defer f.Close()
			w.Local = true
			w.Header().Set("Content-Type", mime.TypeByExtension(path.Ext(name)))
			w.Header().Set("Cache-Control", "no-store")
			w.WriteHeader(status)
			_, _ = io.Copy(w, f) // The error is ignored, because the client may have disconnected.
			return true
		}
	}
	return false
}
