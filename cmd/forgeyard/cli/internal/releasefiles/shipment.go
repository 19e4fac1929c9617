// What forgeyard ship sends: a service's file with its image or its files, and the version that follows from them.

package releasefiles

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"gopkg.in/yaml.v3"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
)

// Origin says where an image is taken from. The zero value lets the image's name decide.
type Origin string

// The origins.
const (
	Registry Origin = "registry"
	Podman   Origin = "podman"
	Docker   Origin = "docker"
)

// imageFolder has the image in a release, unless the service's file names another folder.
const imageFolder = "image"

// Sources are what the command line names.
type Sources struct {
	Service string // the service's file; "": the environment's name for it, in the working directory
	Image   string // "": as the service's file says
	From    Origin
	Files   []string // the values of --file
}

// Shipment is the content of a release. Close it after the upload.
type Shipment struct {
	Files []File // sorted by name
	// Pulled is the name of an image that the hosts pull from a registry, or "".
	Pulled string
	spool  spool
}

// Close frees the space of an expanded archive.
func (s *Shipment) Close() { s.spool.close() }

// Version is derived from the names, modes and bytes of the files.
func (s *Shipment) Version() string {
	sum := sha256.New()
	for _, f := range s.Files {
		fmt.Fprintf(sum, "%s %s %s\n", f.Digest, f.Mode, f.Name)
	}
	return fmt.Sprintf("%.6x", sum.Sum(nil))
}

// Gather reads the sources, and checks that an environment with these settings could run them.
func (s *Shipment) Gather(ctx context.Context, a *shell.App, from Sources, settings service.Settings) (err error) {
	name := cmp.Or(settings.Service, service.DefaultServiceFile)
	from.Service = cmp.Or(from.Service, name)
	text, err := os.ReadFile(from.Service)
	if err != nil {
		return shell.Usagef("run the command in the folder that has it, or name it with --service", "the service's file cannot be read: %v", err)
	}
	read := func(check func(service.Service) error) (service.Service, error) {
		described, err := servicefile.ReadService(from.Service, bytes.NewReader(text), check)
		if err != nil {
			err = shell.Usagef("correct the file; nothing was uploaded", "%v", err)
		}
		return described, err
	}
	described, err := read(func(service.Service) error { return nil })
	if err != nil {
		return err
	}
	if s.Files, err = FromFlags(a, from.Files); err != nil {
		return err
	}
	s.remove(name) // a folder of --file may have it too
	image, err := s.addImage(ctx, from, described.Image)
	if err != nil {
		return cmp.Or(ctx.Err(), shell.Usagef(
			"--image takes an archive, an OCI layout, an image of Podman or Docker, or a name that begins with its registry", "%v", err))
	}
	if image != described.Image {
		if text, err = withImage(text, image); err != nil {
			return shell.Usagef("correct the file; nothing was uploaded", "%s: %v", from.Service, err)
		}
	}
	s.Files = append(s.Files, File{
		File: model.File{Name: name, Size: int64(len(text)), Digest: artifact.DigestOf(text), Mode: model.Regular}, content: bytes.NewReader(text),
	})
	slices.SortFunc(s.Files, func(x, y File) int { return cmp.Compare(x.Name, y.Name) })
	if err := model.CheckFiles(Entries(s.Files)); err != nil {
		return err
	}
	var files []service.File
	for _, f := range s.Files {
		files = append(files, service.File{Name: f.Name, Size: f.Size, Digest: f.Digest.String(), Executable: f.Mode == model.Executable})
	}
	_, err = read(func(described service.Service) error { return described.Validate(files, settings) })
	return err
}

func (s *Shipment) index(name string) int {
	return slices.IndexFunc(s.Files, func(f File) bool { return f.Name == name })
}

// remove drops a file, or the files of a folder.
func (s *Shipment) remove(name string) {
	s.Files = slices.DeleteFunc(s.Files, func(f File) bool { return f.Name == name || strings.HasPrefix(f.Name, name+"/") })
}

// addImage adds the files of the image, unless the hosts pull it. written is the field image of the service's file, and
// the result is the value which that field must have.
func (s *Shipment) addImage(ctx context.Context, from Sources, written string) (field string, err error) {
	folder, source := path.Clean(written), from.Image
	isFolder := fs.ValidPath(folder) && folder != "." && !strings.ContainsAny(folder, ":@")
	beside := filepath.Join(filepath.Dir(from.Service), folder)
	switch {
	case source != "":
	case written == "" && from.From != "":
		return "", fmt.Errorf("--from needs --image, or an image in %s", from.Service)
	case from.From != "":
		source = written
	case written == "", s.index(path.Join(folder, "index.json")) >= 0:
		return written, nil
	case s.index(folder) >= 0:
		source = s.Files[s.index(folder)].path
	case exists(beside):
		source = beside
	default:
		s.Pulled = written
		return written, nil
	}
	var files []File
	switch {
	case from.From == "" && exists(source):
		files, err = s.spool.readPath(source)
	case from.From == Registry, from.From == "" && namesRegistry(source):
		s.Pulled = source
		return source, nil
	case from.From == "":
		files, err = s.spool.readLocal(ctx, []string{string(Podman), string(Docker)}, source)
	default:
		files, err = s.spool.readLocal(ctx, []string{string(from.From)}, source)
	}
	field = written
	if isFolder {
		s.remove(folder)
	} else {
		field, folder = imageFolder, imageFolder
	}
	for _, f := range files {
		f.Name = path.Join(folder, f.Name)
		s.Files = append(s.Files, f)
	}
	return field, err
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// namesRegistry reports whether an image's name begins with a registry. A short name like shop:1 never counts as one of
// Docker Hub, so that a forgotten build cannot make the hosts pull a stranger's image.
func namesRegistry(image string) bool {
	first, _, hasPath := strings.Cut(image, "/")
	return hasPath && strings.ContainsAny(first, ".:") && !strings.HasPrefix(first, ".")
}

// withImage returns a service's file with this value in the field image. If it can, it appends the field, so that the
// line numbers in error messages stay true.
func withImage(text []byte, image string) ([]byte, error) {
	var doc yaml.Node
	text = userinput.Text(text)
	if err := yaml.Unmarshal(text, &doc); err != nil {
		return nil, err
	}
	appended := fmt.Appendf(slices.Clip(bytes.TrimSuffix(text, []byte("\n"))), "\nimage: %q\n", image)
	var result struct{ Image string }
	if len(doc.Content) == 0 || doc.Content[0].Style != yaml.FlowStyle && yaml.Unmarshal(appended, &result) == nil && result.Image == image {
		return appended, nil
	}
	top, value := doc.Content[0], &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: image}
	for i := 0; i+1 < len(top.Content); i += 2 {
		if top.Content[i].Value == "image" {
			top.Content[i+1] = value
			return yaml.Marshal(&doc)
		}
	}
	top.Content = append(top.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: "image"}, value)
	return yaml.Marshal(&doc)
}
