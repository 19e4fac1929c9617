// This file serves downloads of a job's raw log, of a whole output, and of a single file from an
// output. Their content is untrusted, so browsers are told to save it instead of displaying it.

package console

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"mime"
	"net/http"
	"net/url"
	"path"
	"strconv"
	"time"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/joblog"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/console/localapi"
)

// attachment is a download's response writer. It sets its headers only at the first byte, so that an earlier error can still be shown as a page.
type attachment struct {
	w     http.ResponseWriter
	name  string
	begun bool
}

func (a *attachment) Write(p []byte) (int, error) {
	if h := a.w.Header(); !a.begun {
		a.begun = true
		h.Set("Content-Type", "application/octet-stream")
		h.Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": a.name}))
		h.Set("Content-Security-Policy", "sandbox; default-src 'none'") // This limits the damage if a browser displays the file instead of saving it.
		h.Set("Cross-Origin-Resource-Policy", "same-origin")
		h.Set("Cache-Control", "no-store")
	}
	return a.w.Write(p)
}

func (c *Console) send(w http.ResponseWriter, r *http.Request, name string, write func(io.Writer) error) {
	file := &attachment{w: w, name: name}
	switch err := write(file); {
	case err == nil:
		_, _ = file.Write(nil) // Write once, so that even an empty file gets its headers.
	case file.begun:
		panic(http.ErrAbortHandler) // The browser must not mistake a partial download for a complete one.
	default:
		v := c.visit(r)
		v.note(err)
		back := actionPage{Back: "/console/runs/" + url.PathEscape(r.PathValue("id"))}
		c.render(w, statusOf(err), v.view(section{Title: "No download", Path: "/console/runs", template: "confirm"}, back, false))
	}
}

func jobPath(run, job string) string {
	return "/v1/runs/" + url.PathEscape(run) + "/jobs/" + url.PathEscape(job)
}

func (c *Console) logSource(ctx context.Context, run, job string, attempt int) joblog.Source {
	return func(offset int64, w io.Writer) error {
		return localapi.Copy(ctx, c.cfg.API, jobPath(run, job)+"/logs?attempt="+strconv.Itoa(attempt)+"&offset="+strconv.FormatInt(offset, 10), w)
	}
}

// rawLog serves an attempt's unformatted log as a download. With the query parameter "line", it serves only that line.
func (c *Console) rawLog(w http.ResponseWriter, r *http.Request) {
	q := r.URL.Query()
	read := c.logSource(r.Context(), r.PathValue("id"), q.Get("job"), number(q.Get("attempt")))
	c.send(w, r, q.Get("job")+".log", func(to io.Writer) error {
		line := number(q.Get("line"))
		if line == 0 {
			return read(0, to)
		}
		outline, err := joblog.NewIndex(nil).Update(read, 1)
		if err != nil {
			return err
		}
		return outline.CopyLine(to, read, line)
	})
}

func outputPath(r *http.Request) string {
	q := r.URL.Query()
	return jobPath(r.PathValue("id"), q.Get("job")) + "/artifacts/" + url.PathEscape(q.Get("name"))
}

// download sends an output as it is stored, or one of its files.
func (c *Console) download(w http.ResponseWriter, r *http.Request) {
	file := r.URL.Query().Get("file")
	if file == "" {
		c.send(w, r, r.URL.Query().Get("name")+".tar.zst", func(to io.Writer) error { return localapi.Copy(r.Context(), c.cfg.API, outputPath(r), to) })
		return
	}
	c.send(w, r, path.Base(file), func(to io.Writer) error {
		var missing error = access.ErrNotFound.Because("the output has no file %.200q", file)
		err := localapi.EachFile(r.Context(), c.cfg.API, outputPath(r), func(h *tar.Header, content io.Reader) (err error) {
			if h.Name == file && missing != nil {
				missing = nil
				_, err = io.Copy(to, content)
			}
			return err
		})
		if err != nil {
			return err
		}
		return missing
	})
}

const (
	maxListedFiles = 1000
	slowTimeout    = 15 * time.Second // for a read of a whole log, output or repository
)

var errListFull = errors.New("the file list has reached its limit")

type outputPage struct {
	Run, Job, Name string
	Files          []tar.Header
	More           bool
}

func (v *visit) output() any {
	page := outputPage{Run: v.request.PathValue("id"), Job: v.query("job"), Name: v.query("name")}
	v.title, v.still = "Output "+page.Name, true
	ctx, cancel := context.WithTimeout(v.request.Context(), slowTimeout)
	defer cancel()
	err := localapi.EachFile(ctx, v.console.cfg.API, outputPath(v.request), func(h *tar.Header, _ io.Reader) error {
		if len(page.Files) == maxListedFiles {
			return errListFull
		}
		page.Files = append(page.Files, *h)
		return nil
	})
	if page.More = errors.Is(err, errListFull) || ctx.Err() != nil; !page.More {
		v.note(err)
	}
	return page
}
