// forgeyard release create: from local files, from the outputs of a run, or both.

package deliverycmd

import (
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/client"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// createTimeout replaces the default of --timeout: the daemon may have to copy gigabytes of artifacts.
const createTimeout = 30 * time.Minute

func (a *app) releaseCreateCommand() *cobra.Command {
	var run string
	var paths, artifacts []string
	c := &cobra.Command{
		Use: "create PROJECT VERSION", Short: "Create a release from files or from the outputs of a run", Args: shell.Args(2, -1, "PROJECT VERSION"),
		Long: "Create a release. A file keeps its base name, and a directory gives its contents without .git, .hg and .svn.\n" +
			"A release never changes: creating it again with the same files succeeds, and with other files fails.",
		Example: "  forgeyard release create app 1.4.0 --from-run RUN\n" +
			"  forgeyard release create app 1.4.0 --file dist/*\n" +
			"  forgeyard release create app 1.4.0 --from-run RUN --artifact arm/app=arm64",
		RunE: func(c *cobra.Command, given []string) (err error) {
			in := model.CreateRequest{Project: given[0], Version: given[1], Artifacts: selections(artifacts)}
			switch {
			case len(paths) == 0 && len(given) > 2:
				return shell.Usagef("name files with --file", "%s takes PROJECT VERSION, %d given", c.CommandPath(), len(given))
			case run == "" && len(paths) == 0:
				return shell.Usagef("add --from-run RUN or --file PATH", "a release needs files")
			case run == "" && len(artifacts) > 0:
				return shell.Usagef("add --from-run RUN", "--artifact picks outputs of a run")
			}
			if err := cmp.Or(model.CheckName("project", in.Project), model.CheckVersion(in.Version)); err != nil {
				return err
			}
			if run != "" {
				if in.Run, err = a.RunID(c.Context(), run); err != nil {
					return err
				}
			}
			if in.Files, err = a.uploadReleaseFiles(c.Context(), append(paths, given[2:]...)); err != nil { // a shell expands --file dist/* into arguments
				return err
			}
			if !c.Flags().Changed("timeout") {
				a.Timeout = createTimeout
			}
			r, err := shell.Call1(c.Context(), a.App, (*client.Client).CreateRelease, in)
			if err != nil {
				return err
			}
			return a.Print(releaseResult(r))
		},
	}
	c.Flags().StringVar(&run, "from-run", "", "take the outputs of this run, which must have succeeded")
	c.Flags().StringArrayVar(&artifacts, "artifact", nil, "take only this output: [JOB/]NAME[=FOLDER]; repeat it for more")
	c.Flags().StringArrayVar(&paths, "file", nil, "add a file or a directory's contents: PATH[=NAME]; repeat it for more")
	return c
}

func selections(flags []string) (picks []model.Selection) {
	for _, text := range flags {
		var s model.Selection
		s.Name, s.Dir, _ = strings.Cut(text, "=")
		if i := strings.LastIndexByte(s.Name, '/'); i >= 0 {
			s.Job, s.Name = s.Name[:i], s.Name[i+1:]
		}
		picks = append(picks, s)
	}
	return picks
}

// localFile is a file of this machine and its entry in the release.
type localFile struct {
	path string
	model.File
}

// uploadReleaseFiles checks all the files before it sends the first.
func (a *app) uploadReleaseFiles(ctx context.Context, flags []string) ([]model.File, error) {
	var found []localFile
	for _, flag := range flags {
		more, leftOut, err := findReleaseFiles(flag)
		a.NoteNames("left out: %s", leftOut)
		if err != nil {
			return nil, shell.Usagef("--file takes a file or a directory of regular files", "%v", err)
		}
		found = append(found, more...)
	}
	if len(flags) == 0 {
		return nil, nil
	}
	files := make([]model.File, len(found))
	for i, f := range found {
		files[i] = f.File
	}
	if err := model.CheckFiles(files); err != nil {
		return nil, err
	}
	c, err := a.Client(ctx)
	if err != nil {
		return nil, err
	}
	for i, f := range found {
		if files[i].Digest, err = fileDigest(f.path); err != nil {
			return nil, shell.Usagef("check the file's permissions", "%v", err)
		}
		if err := uploadReleaseFile(ctx, c, files[i].Digest, f.path, f.Size); err != nil {
			return nil, err
		}
	}
	return files, nil
}

// findReleaseFiles lists the files of one PATH[=NAME]. A link to a file counts as that file.
func findReleaseFiles(flag string) (found []localFile, leftOut []string, err error) {
	root, name := flag, ""
	if _, err := os.Lstat(flag); err != nil {
		if i := strings.LastIndexByte(flag, '='); i > 0 {
			root, name = flag[:i], flag[i+1:]
		}
	}
	add := func(file, name string) error {
		info, err := os.Stat(file)
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() {
			return fmt.Errorf("%s is not a regular file", file)
		}
		f := localFile{file, model.File{Name: name, Size: info.Size(), Mode: model.Regular}}
		if info.Mode()&0o100 != 0 {
			f.Mode = model.Executable
		}
		found = append(found, f)
		return nil
	}
	if info, err := os.Stat(root); err != nil || !info.IsDir() {
		err = add(root, cmp.Or(name, filepath.Base(root)))
		return found, leftOut, err
	}
	err = fs.WalkDir(os.DirFS(root), ".", func(relative string, d fs.DirEntry, err error) error {
		if model.IsRepositoryData(relative) {
			leftOut = append(leftOut, filepath.Join(root, relative))
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		if err != nil || d.IsDir() {
			return err
		}
		return add(filepath.Join(root, relative), path.Join(name, relative))
	})
	return found, leftOut, err
}

func fileDigest(path string) (artifact.Digest, error) {
	f, err := os.Open(path)
	if err != nil {
		return artifact.Digest{}, err
	}
	defer f.Close()
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return artifact.Digest(sum.Sum(nil)), err
}

func uploadReleaseFile(ctx context.Context, c *client.Client, digest artifact.Digest, path string, size int64) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = c.UploadReleaseFile(ctx, digest, io.NewSectionReader(f, 0, size))
	return err
}
