// Serving folders of a release.

package proxy

import (
	"errors"
	"fmt"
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

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Mount is one line of `static:`.
type Mount struct {
	Prefix string `json:"prefix"` // it begins and ends with a slash
	Folder string `json:"folder"` // below a revision's own
	// Revisions are folders below Files, in the order in which they are searched.
	Revisions []string `json:"revisions"`
	Mutable   bool     `json:"mutable,omitempty"` // the service may write to it
}

// Files is the folder that holds all revisions.
type Files struct{ *os.Root }

// isPrivate reports whether a file must not be served because it is probably in the folder by accident, as .env would be.
func (m Mount) isPrivate(name string) bool {
	return m.Folder == "." && name == model.DefaultServiceFile || slices.ContainsFunc(strings.Split(name, "/"), func(part string) bool {
		return strings.HasPrefix(part, ".") && part != ".well-known"
	})
}

// open follows no link out of the mount's folder. The caller closes the file.
func (m Mount) open(files Files, revision, name string) (*os.File, fs.FileInfo, error) {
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
	f, err := folder.OpenFile(name, os.O_RDONLY|syscall.O_NONBLOCK, 0) // a pipe in its place must not block
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, nil, errors.Join(err, fs.ErrNotExist, f.Close())
	}
	return f, info, nil
}

// serveStatic reports whether a file has answered the request. The longest prefix comes first among the mounts.
func serveStatic(w http.ResponseWriter, req *http.Request, files Files, route Route) bool {
	if req.Method != http.MethodGet && req.Method != http.MethodHead {
		return false
	}
	for _, m := range route.Static {
		name, below := strings.CutPrefix(req.URL.Path, m.Prefix)
		index := name == "" || strings.HasSuffix(name, "/")
		if index {
			name += "index.html"
		}
		if !below || !fs.ValidPath(name) || m.isPrivate(name) {
			continue
		}
		for _, revision := range m.Revisions {
			if f, info, err := m.open(files, revision, name); err == nil {
				defer f.Close()
				m.send(w, req, revision, f, info)
				return true
			}
		}
		if f, _, err := m.open(files, m.Revisions[0], name+"/index.html"); err == nil {
			_ = f.Close()
			to := url.URL{Path: req.URL.Path + "/", RawQuery: req.URL.RawQuery}
			http.Redirect(w, req, to.String(), http.StatusMovedPermanently)
			return true
		}
		if route.Settings.SinglePage && asksForPage(req) {
			if f, info, err := m.open(files, m.Revisions[0], "index.html"); err == nil {
				defer f.Close()
				w.Header().Set("Vary", "Accept")
				m.send(w, req, m.Revisions[0], f, info)
				return true
			}
		}
	}
	return false
}

// asksForPage reports whether a browser navigates to a route of an application, and does not ask for a file that is missing.
func asksForPage(req *http.Request) bool {
	return strings.Contains(req.Header.Get("Accept"), "text/html") && mime.TypeByExtension(path.Ext(req.URL.Path)) == ""
}

// send gives no Last-Modified: a file's time differs between hosts, and goes backwards in a rollback.
func (m Mount) send(w http.ResponseWriter, req *http.Request, revision string, f *os.File, info fs.FileInfo) {
	tag := fmt.Sprintf("%.16s-%x", path.Base(revision), info.Size())
	if m.Mutable {
		tag += fmt.Sprintf("-%x", info.ModTime().UnixNano())
	}
	w.Header().Set("ETag", `"`+tag+`"`)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	http.ServeContent(w, req, info.Name(), time.Time{}, f)
}
