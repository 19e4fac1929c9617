// This file builds what forgeyard ship sends: the service file with its image or other files, and the version that is derived from them.

package releasefiles

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"

	"go.yaml.in/yaml/v3"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	"github.com/forgeyard/forgeyard/cluster/config/yamlsyntax"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/cli/internal/shell"
	artifact "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	service "github.com/forgeyard/forgeyard/roles/service/model"
	"github.com/forgeyard/forgeyard/roles/service/servicefile"
	"github.com/forgeyard/forgeyard/transport/textfile"
)

// Origin says where an image is taken from. The zero value lets the image's name decide.
type Origin string

// These are the values of Origin.
const (
	Registry Origin = "registry"
	Podman   Origin = "podman"
	Docker   Origin = "docker"
)

// imageFolder is the folder in a release that contains the image, unless the service file names another one.
const imageFolder = "image"

// Sources lists the inputs of `forgeyard ship`, as given on the command line.
type Sources struct {
	// Service is the path of the service file. By default the file is in the working directory, under the name that the environment's settings give.
	Service string
	Image   string // the value of --image; if empty, the service file's image is used
	From    Origin
	Files   []string // the values of --file

	Generate bool // the service's file is generated from the image
	Port     int  // the port for a generated service file; 0 means the live service's port, or else the image's exposed port

	NoHealthcheck bool // whether to ignore the image's HEALTHCHECK

	Pull     bool       // whether to pull the image from its registry to this machine, and upload it from here
	Platform string     // the platform that Pull fetches, such as linux/arm64; "" means this machine's
	Keep     *KeptImage // an earlier release's image to reuse instead of Image; may be nil
}

// Shipment collects the content of a new release. To use it, set the field To, call the methods Gather
// and Pack, upload the resulting Files, and call Close.
type Shipment struct {
	To    *Uploader
	Files []File // sorted by name
	// Pulled is the name of the image if the hosts pull it from a registry, and otherwise "".
	Pulled string
	// ImageFolder is the folder in the release that holds the image's OCI layout, or "" if no image was read.
	ImageFolder string
	// ImageName is the name and tag of the image, or "" if it has none.
	ImageName string
	// Notes tell the user what was added to the service's file.
	Notes []string
	// Implied describes the image if it comes from the service file and not from --image. Otherwise it is nil.
	Implied *ImpliedImage
	// UsesHealthcheck is true if health.command was not in the service file, and comes from an image's HEALTHCHECK.
	UsesHealthcheck bool

	serviceFile string // the name of the service file in the release
	exposed     []int
	healthcheck healthcheck
	imageID     *artifact.Digest       // the image's ID; nil if the fleet records no ID for this image
	platforms   release.ImagePlatforms // the image's platforms; nil if no image is uploaded
	pushedBy    Origin
	received    []*os.File // the blobs that were pushed
	untagging   sync.WaitGroup
	spool       spool
}

// Close frees the space of the image's blobs, and waits until its temporary tag is removed.
func (s *Shipment) Close() {
	s.untagging.Wait()
	s.spool.close()
	for _, f := range s.received {
		_ = f.Close() // Closing a file that was only read loses nothing.
	}
}

// Version returns a version derived from the names, modes and contents of the files. An image contributes only its ID, so its format does not affect the
// version.
func (s *Shipment) Version() string {
	sum, files := sha256.New(), Entries(s.Files)
	if s.imageID != nil {
		files = s.besideImage(files)
		fmt.Fprintf(sum, "%s image\n", *s.imageID)
	}
	for _, f := range files {
		fmt.Fprintf(sum, "%s %s %s\n", f.Digest, f.Mode, f.Name)
	}
	return fmt.Sprintf("%.6x", sum.Sum(nil))
}

// Matches reports whether release r has the same files and container image as s. Images are compared by ID, so their storage format may differ.
func (s *Shipment) Matches(r model.Release) bool {
	own := Entries(s.Files)
	if s.imageID == nil || r.Image == nil {
		return slices.Equal(r.Files, own)
	}
	sameImage := r.Image.Folder == s.ImageFolder && r.Image.ID == *s.imageID
	return sameImage && slices.Equal(s.besideImage(r.Files), s.besideImage(own))
}

func (s *Shipment) besideImage(files []model.File) []model.File {
	return slices.DeleteFunc(slices.Clone(files), func(f model.File) bool { return strings.HasPrefix(f.Name, s.ImageFolder+"/") })
}

// Gather reads the files for the release, and checks that an environment with the given settings could run it.
func (s *Shipment) Gather(ctx context.Context, out Output, from Sources, settings service.Settings) (err error) {
	name := cmp.Or(settings.Service, service.DefaultServiceFile)
	s.serviceFile = name
	from.Service = cmp.Or(from.Service, name)
	text := []byte("image: " + imageFolder + "\n")
	if !from.Generate {
		text, err = textfile.Read(from.Service)
		if errors.Is(err, textfile.ErrTooLarge) {
			return shell.Usagef("--service takes a service.yaml; give an image's archive to --image", "%v", err)
		} else if err != nil {
			hint := "run the command in the folder that has it, or name it with --service"
			if from.Image != "" {
				hint += "; the first version of an image needs none if you give --domain or --port"
			}
			if s.To.Plan.Live != nil {
				hint += "; this writes the file of the live release: forgeyard env service " + settings.Name + " --write"
			}
			return shell.Usagef(hint, "the service's file cannot be read: %v", err)
		}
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
	if s.Files, err = FromFlags(out, from.Files); err != nil {
		return err
	}
	if from.Keep != nil {
		s.keepFiles(*from.Keep)
	}
	s.remove(name) // A folder given with --file may contain its own copy of the service file, so remove that copy first.
	image, source, err := s.locateImage(from, described.Image)
	if err != nil {
		return imageError(err)
	}
	isInImage := func(f File) bool { return strings.HasPrefix(f.Name+"/", imageFolder+"/") }
	if live := s.To.Plan.Live; live != nil && live.Image != "" && image == imageFolder && source == "" && !slices.ContainsFunc(s.Files, isInImage) {
		return shell.Usagef("name one with --image, or add --keep-image to use the live one", "there is no image to ship; nothing was uploaded")
	}
	if image != described.Image {
		if text, err = withImage(text, image); err != nil {
			return shell.Usagef("correct the file; nothing was uploaded", "%s: %v", from.Service, err)
		}
	}
	s.Files = append(s.Files, inMemory(name, text))
	s.sort()
	if source != "" {
		if i := slices.IndexFunc(s.Files, func(f File) bool { return strings.HasPrefix(f.Name+"/", s.ImageFolder+"/") }); i >= 0 {
			return shell.Usagef("name another folder in the field image of "+from.Service, "the file %s is in the place of the image", s.Files[i].Name)
		}
		// Run the checks below with a placeholder for the image. Reading the real image would start its upload before the checks have passed.
		s.setImage([]File{inMemory("index.json", nil)})
	}
	if err := model.CheckFiles(Entries(s.Files)); err != nil {
		return err
	}
	var files []service.File
	for _, f := range s.Files {
		files = append(files, service.File{Name: f.Name, Size: f.Size, Digest: f.Digest.String(), Executable: f.Mode == model.Executable})
	}
	_, err = read(func(described service.Service) error { return described.Validate(files, settings) })
	if err != nil {
		return err
	}
	if from.Pull {
		if from.From, err = pull(ctx, source, from.Platform, from.From); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			return err
		}
	}
	if source != "" {
		if err := s.readImage(ctx, out, from, source); ctx.Err() != nil {
			return ctx.Err()
		} else if err != nil {
			return imageError(err)
		}
	}
	if image == "" {
		return nil
	}
	if text, err = s.complete(text, described, from, settings); err != nil {
		return err
	}
	s.Files[s.index(name)] = inMemory(name, text)
	if from.Generate {
		s.markGenerated()
	}
	s.Implied, s.ImageName = s.impliedImage(from, source), s.imageName(from, source)
	_, err = read(service.Service.ValidateAlone)
	return err
}

// Pin adds a digest to the name of the image that the hosts pull. That changes the result of Version.
func (s *Shipment) Pin(digest string) error {
	if s.Implied != nil {
		s.Implied.digest = digest
	}
	file := &s.Files[s.index(s.serviceFile)]
	text, err := file.read()
	if err == nil {
		text, err = withImage(text, s.Pulled+"@"+digest)
	}
	if err == nil {
		*file = inMemory(s.serviceFile, text)
	}
	return err
}

func imageError(cause error) error {
	if errors.Is(cause, syscall.ENOSPC) {
		return shell.Usagef("free some space in "+scratchDir()+", or name a larger directory in TMPDIR", "%v", cause)
	}
	return shell.Usagef("--image takes an archive, an OCI layout, an image of Podman or Docker, or a name that begins with its registry", "%v", cause)
}

func (s *Shipment) sort() {
	slices.SortFunc(s.Files, func(x, y File) int { return cmp.Compare(x.Name, y.Name) })
}

func (s *Shipment) index(name string) int {
	return slices.IndexFunc(s.Files, func(f File) bool { return f.Name == name })
}

// remove removes the named file, or all files in the named folder, from s.Files.
func (s *Shipment) remove(name string) {
	s.Files = slices.DeleteFunc(s.Files, func(f File) bool { return f.Name == name || strings.HasPrefix(f.Name, name+"/") })
}

// locateImage resolves the value of the `image` field in service.yaml. It returns the value that the
// field must have in the release, and the path or local image name to read the image from, if any.
func (s *Shipment) locateImage(from Sources, written string) (field, source string, err error) {
	folder, source := path.Clean(written), from.Image
	isFolder := fs.ValidPath(folder) && folder != "." && !strings.ContainsAny(folder, ":@")
	beside := filepath.Join(filepath.Dir(from.Service), folder)
	switch {
	case from.Keep != nil && from.Keep.Pulled && strings.HasPrefix(from.Keep.Image, written+"@"): // The caller adds the digest with Pin.
		s.Pulled = written
		return written, "", nil
	case from.Keep != nil:
		return from.Keep.Image, "", nil
	case source != "":
	case written == "" && from.Pull:
		return "", "", fmt.Errorf("--pull needs --image, or an image in %s", from.Service)
	case written == "" && from.From != "":
		return "", "", fmt.Errorf("--from needs --image, or an image in %s", from.Service)
	case from.From != "" || from.Pull:
		source = written
	case written == "", s.index(path.Join(folder, "index.json")) >= 0:
		return written, "", nil
	case s.index(folder) >= 0:
		source = s.Files[s.index(folder)].path
	case exists(beside):
		source = beside
	default:
		s.Pulled = written
		return written, "", nil
	}
	switch {
	case from.Pull && !namesRegistry(source):
		return "", "", fmt.Errorf("--pull needs an image name that begins with its registry, and %s does not", source)
	case from.From == Registry, from.From == "" && !from.Pull && !exists(source) && namesRegistry(source):
		s.Pulled = source
		return source, "", nil
	case isFolder:
		s.remove(folder)
		s.ImageFolder = folder
		return written, source, nil
	}
	s.ImageFolder = imageFolder
	return imageFolder, source, nil
}

func (s *Shipment) readImage(ctx context.Context, out Output, from Sources, source string) (err error) {
	var layout []File
	switch {
	case from.From != "":
		layout, err = s.readLocal(ctx, out, source, from.From)
	case exists(source):
		layout, err = s.spool.readPath(ctx, source)
	default:
		layout, err = s.readLocal(ctx, out, source, Podman, Docker)
	}
	if err == nil {
		var platforms release.ImagePlatforms
		platforms, err = release.ReadImage(Entries(layout), func(f model.File) ([]byte, error) { return withDigest(layout, f.Digest).read() })
		s.exposed, s.platforms, s.imageID = platforms.ExposedPorts(), platforms, new(platforms.ID())
		if err == nil {
			s.healthcheck, err = readHealthcheck(withDigest(layout, platforms[0].ConfigFile().Digest))
		}
	}
	s.setImage(layout)
	return err
}

// setImage replaces the shipment's files under ImageFolder with those of the given OCI image layout.
func (s *Shipment) setImage(layout []File) {
	s.remove(s.ImageFolder)
	for _, f := range layout {
		f.Name = path.Join(s.ImageFolder, f.Name)
		s.Files = append(s.Files, f)
	}
	s.sort()
}

func exists(name string) bool {
	_, err := os.Stat(name)
	return err == nil
}

// namesRegistry reports whether an image name begins with a registry. A short name like shop:1 is never
// resolved to Docker Hub. Otherwise, if the user forgot to build the image, the hosts could pull a stranger's.
func namesRegistry(image string) bool {
	first, _, hasPath := strings.Cut(image, "/")
	return hasPath && strings.ContainsAny(first, ".:") && !strings.HasPrefix(first, ".")
}

// withImage sets the `image` field in the text of a service.yaml. If possible it appends the field, so
// that line numbers in error messages still match the user's file.
func withImage(text []byte, image string) ([]byte, error) {
	text = userinput.Text(text)
	doc, err := yamlsyntax.First(service.DefaultServiceFile, text)
	if err != nil {
		return nil, err
	}
	appended := fmt.Appendf(slices.Clip(bytes.TrimSuffix(text, []byte("\n"))), "\nimage: %q\n", image)
	if len(doc.Content) == 0 || doc.Content[0].Style != yaml.FlowStyle && hasImage(appended, image) {
		return appended, nil
	}
	top, value := doc.Content[0], &yaml.Node{Kind: yaml.ScalarNode, Style: yaml.DoubleQuotedStyle, Value: image}
	for i := 0; i+1 < len(top.Content); i += 2 {
		if top.Content[i].Value == "image" {
			value.Anchor = top.Content[i+1].Anchor
			top.Content[i+1] = value
			return yaml.Marshal(doc)
		}
	}
	top.Content = append(top.Content, &yaml.Node{Kind: yaml.ScalarNode, Value: "image"}, value)
	return yaml.Marshal(doc)
}

// hasImage reports whether the text of a service.yaml is valid YAML that names the image, and no other.
func hasImage(text []byte, image string) bool {
	doc, err := yamlsyntax.First(service.DefaultServiceFile, text)
	if err != nil {
		return false
	}
	var named []string
	for pair := range slices.Chunk(yamlsyntax.Resolve(doc).Content, 2) {
		if len(pair) == 2 && pair[0].Value == "image" {
			named = append(named, pair[1].Value)
		}
	}
	return slices.Equal(named, []string{image})
}
