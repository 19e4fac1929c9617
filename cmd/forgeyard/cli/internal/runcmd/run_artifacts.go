// This file implements forgeyard run artifacts, which lists and downloads the outputs of a run's jobs.

package runcmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/artifact"
	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// Fetched describes a downloaded job output, and the path to which it was written.
type Fetched struct {
	model.Artifact
	To string `json:"to"`
}

// FetchedDocument is the output of `forgeyard run artifacts` after a download.
type FetchedDocument struct {
	APIVersion string    `json:"apiVersion"`
	Kind       string    `json:"kind"`
	Run        string    `json:"run"`
	Artifacts  []Fetched `json:"artifacts"`
}

const stdoutName = "-"

func (a *app) artifactsCommand() *cobra.Command {
	var out, file string
	c := &cobra.Command{
		Use: "artifacts RUN [JOB [NAME]]", Short: "List or fetch the outputs of a run's jobs", Args: shell.Args(1, 3, "RUN [JOB [NAME]]"),
		Long: "List the outputs of a run's jobs. With --out they are fetched, verified and unpacked: one output into the\n" +
			"directory, those of a job into DIR/NAME, those of a run into DIR/JOB/NAME. --file keeps one as it is stored, " +
			"a tar in zstd.\nAn image becomes an OCI layout.",
		Example:           "  forgeyard run artifacts 01JDVW\n  forgeyard run artifacts 01JDVW build binary --out bin",
		ValidArgsFunction: a.completeRunJob,
		RunE: func(c *cobra.Command, given []string) error {
			switch {
			case out != "" && file != "":
				return shell.Usagef("leave one out", "--out and --file exclude each other")
			case file != "" && len(given) != 3:
				return shell.Usagef("usage: forgeyard run artifacts RUN JOB NAME --file FILE", "--file needs the JOB and NAME of exactly one output")
			}
			id, err := a.RunID(c.Context(), given[0])
			if err != nil {
				return err
			}
			found, err := a.artifactsOf(c.Context(), id, given[1:])
			if err != nil {
				return err
			}
			if out == "" && file == "" {
				return a.Print(artifactsResult(found))
			}
			doc, err := a.fetch(c.Context(), id, found, func(x model.Artifact) string {
				return filepath.Join(out, subdirectory(x, len(given)))
			}, file)
			if err != nil {
				return err
			}
			if file == stdoutName {
				return nil
			}
			return a.Print(fetchedResult(doc))
		},
	}
	c.Flags().StringVar(&out, "out", "", "fetch and unpack into this `directory`")
	c.Flags().StringVar(&file, "file", "", "fetch one output into this new `file`, - for standard output")
	return c
}

// subdirectory returns the folder below --out into which an output is downloaded. The path is
// JOB/OUTPUT, without the parts that the user named on the command line.
func subdirectory(x model.Artifact, named int) string {
	parts := []string{PlainName(x.Job), PlainName(x.Name)}
	return filepath.Join(parts[min(named, 3)-1:]...)
}

// PlainName turns an untrusted name into a single path component.
func PlainName(name string) string {
	s := url.PathEscape(name)
	if strings.Trim(s, ".") == "" {
		return strings.ReplaceAll(s, ".", "%2E")
	}
	return s
}

// artifactsOf lists a run's outputs. `named` may hold a job name, or a job name and an output name, to narrow the list.
func (a *app) artifactsOf(ctx context.Context, run string, named []string) (l model.ArtifactListDocument, err error) {
	if l, err = shell.Call1(ctx, a.App, (*client.Client).Outputs, run); err != nil || len(named) == 0 {
		return l, err
	}
	l.Artifacts = slices.DeleteFunc(l.Artifacts, func(x model.Artifact) bool {
		if len(named) == 1 {
			return x.Job != named[0] && x.Job+"/"+x.Name != named[0] // Also accept the form JOB/NAME, which `run show` prints.
		}
		return x.Job != named[0] || x.Name != named[1]
	})
	if len(l.Artifacts) == 0 {
		return l, shell.Usagef("list what it has: forgeyard run artifacts "+run, "run %s has no output %s", run, strings.Join(named, "/"))
	}
	return l, nil
}

func artifactsResult(l model.ArtifactListDocument) shell.Result {
	var names []string
	for _, x := range l.Artifacts {
		names = append(names, "artifact/"+x.Job+"/"+x.Name)
	}
	return shell.Result{Doc: l, Names: names, Draw: func(p *shell.Painter) {
		cols := []shell.Column{
			{Head: "JOB"}, {Head: "NAME"}, {Head: "PATH", Drop: 2}, {Head: "SIZE"}, {Head: "MADE", Drop: 1},
			{Head: "ATTEMPT", Wide: true}, {Head: "DIGEST", Wide: true},
		}
		var rows [][]shell.Cell
		for _, x := range l.Artifacts {
			rows = append(rows, shell.Cells(x.Job, x.Name, x.Path, shell.BytesText(x.Size), shell.Stamp(x.At), fmt.Sprint(x.Attempt), x.Digest))
		}
		p.Table(cols, rows)
	}}
}

func fetchedResult(d FetchedDocument) shell.Result {
	var names []string
	for _, x := range d.Artifacts {
		names = append(names, "artifact/"+x.Job+"/"+x.Name)
	}
	return shell.Result{Doc: d, Names: names, Draw: func(p *shell.Painter) {
		for _, x := range d.Artifacts {
			p.Line("%s/%s -> %s  (%s, verified)", x.Job, x.Name, x.To, shell.BytesText(x.Size))
		}
	}}
}

// fetch downloads job outputs. It verifies each one before writing any of it to the destination.
func (a *app) fetch(ctx context.Context, run string, l model.ArtifactListDocument, dir func(model.Artifact) string, file string) (FetchedDocument, error) {
	doc := FetchedDocument{APIVersion: shell.APIVersion, Kind: "ArtifactDownload", Run: run, Artifacts: []Fetched{}}
	c, err := a.Client(ctx)
	if err != nil {
		return doc, err
	}
	for _, x := range l.Artifacts {
		to := file
		if file == "" {
			to = dir(x)
		}
		if err := a.fetchOne(ctx, c, run, x, to, file == ""); err != nil {
			return doc, fmt.Errorf("%s/%s: %w", x.Job, x.Name, err)
		}
		doc.Artifacts = append(doc.Artifacts, Fetched{Artifact: x, To: to})
	}
	return doc, nil
}

func (a *app) fetchOne(ctx context.Context, c *client.Client, run string, x model.Artifact, to string, unpack bool) (err error) {
	where := filepath.Dir(to)
	// Do not download next to a target directory that already exists, because its parent may be read-only.
	// The target itself must stay empty, so use the system's temporary directory.
	if _, err := os.Stat(to); unpack && err == nil || to == stdoutName {
		where = ""
	} else if err := os.MkdirAll(where, 0o755); err != nil {
		return err
	}
	f, err := os.CreateTemp(where, ".forgeyard-fetch-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, f.Close(), os.Remove(f.Name())) }()
	if err := download(ctx, c, run, x, f); err != nil {
		return err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return err
	}
	switch {
	case unpack:
		_, err = artifact.UnpackZstd(ctx, f, to, artifact.Limits{})
		return err
	case to == stdoutName:
		_, err = io.Copy(a.IO.Out, f)
		return err
	}
	if err := os.Link(f.Name(), to); errors.Is(err, fs.ErrExist) {
		return &shell.Refusal{Message: to + " exists and is not replaced", Hint: "choose another file with --file"}
	} else if err != nil {
		return err
	}
	return os.Chmod(to, 0o644)
}

// download writes an output to f and verifies it against the listing. If a daemon fails, it starts over at the next
// one.
func download(ctx context.Context, c *client.Client, run string, x model.Artifact, f *os.File) error {
	return c.ReadOutput(ctx, run, x.Job, x.Name, func(r io.Reader) error {
		if _, err := f.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if err := f.Truncate(0); err != nil {
			return err
		}
		// An image has no digest to check here. The daemon verifies each blob while it packs the image, and aborts the connection if one is damaged.
		if x.Image {
			_, err := io.Copy(f, r)
			return err
		}
		hash := sha256.New()
		n, err := io.Copy(io.MultiWriter(f, hash), io.LimitReader(r, x.Size+1))
		if err != nil {
			return err
		}
		if got := artifactmodel.Digest(hash.Sum(nil)).String(); got != x.Digest {
			return artifact.ErrMismatch.Because("the download (%s) has the digest %s instead of %s", shell.BytesText(n), got, x.Digest)
		}
		return nil
	})
}
