// This file implements the support bundle of forgeyard cluster doctor --bundle.

package clustercmd

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/client"
)

// writeBundle writes a support bundle with the doctor's report and, if a daemon is reachable, the other data that a bug report needs. Parts that
// cannot be collected are listed in missing.txt instead of failing, because a bundle is needed most when things are broken.
func (a *app) writeBundle(ctx context.Context, path string, r diagnosis.Report, configFile string, daemon bool) error {
	var archive, missing bytes.Buffer
	z := zip.NewWriter(&archive)
	add := func(name string, write func(io.Writer) error) {
		var text bytes.Buffer
		err := write(&text)
		if err == nil {
			var w io.Writer
			if w, err = z.Create(name); err == nil {
				_, err = text.WriteTo(w)
			}
		}
		if err != nil {
			fmt.Fprintf(&missing, "%s: %v\n", name, err)
		}
	}
	add("doctor.json", func(w io.Writer) error { return shell.WriteJSON(w, r, "  ") })
	add("config.ron", func(w io.Writer) error {
		l, err := a.Load(ctx, configFile)
		if err != nil || l.File == "" {
			return errors.Join(err, errors.New("no usable configuration file on this machine"))
		}
		_, err = io.WriteString(w, l.Show(true)) // Show(true) redacts the passwords.
		return err
	})
	if daemon {
		a.addDaemonParts(ctx, add)
	}
	if missing.Len() > 0 {
		add("missing.txt", func(w io.Writer) error { _, err := missing.WriteTo(w); return err })
	}
	if err := z.Close(); err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return shell.Usagef("name a new file in a directory that exists", "the bundle cannot be written: %v", err)
	}
	_, err = archive.WriteTo(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return fmt.Errorf("write the diagnostic bundle: %w", err)
	}
	a.Note("wrote %s; add the daemons' logs yourself", path)
	return nil
}

func (a *app) addDaemonParts(ctx context.Context, add func(string, func(io.Writer) error)) {
	// Do not decode these responses into structs. The support bundle must keep any fields that only a newer daemon knows.
	for _, part := range []struct{ name, path string }{
		{"version.json", "/v1/version"}, {"status.json", "/v1/cluster/status"}, {"actors.json", "/v1/cluster/actors"},
		{"history.json", "/v1/cluster/history"}, {"audit.json", "/v1/cluster/audit"},
	} {
		add(part.name, func(w io.Writer) error {
			var doc json.RawMessage
			if err := a.Call(ctx, func(ctx context.Context, c *client.Client) error { return c.Get(ctx, part.path, nil, &doc) }); err != nil {
				return err
			}
			return shell.WriteJSON(w, doc, "  ")
		})
	}
	add("goroutines.txt", func(w io.Writer) error {
		doc, err := shell.Call(ctx, a.App, (*client.Client).Goroutines)
		if err != nil {
			return err
		}
		_, err = io.WriteString(w, doc.Text)
		return err
	})
	add("metrics.txt", func(w io.Writer) error {
		text, err := shell.Call(ctx, a.App, (*client.Client).Metrics)
		if err == nil {
			_, err = w.Write(text)
		}
		return err
	})
}
