// This file manages the images of one attempt.

package images

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	artifactmodel "github.com/forgeyard/forgeyard/roles/artifact/model"
	"github.com/forgeyard/forgeyard/roles/runner/internal/outputs"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/internal/workspace"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// UsedBy reports whether the offered job pushes a container image, or depends on one from another job.
func UsedBy(o wire.Offer) bool {
	return slices.ContainsFunc(o.Outputs, func(out model.Output) bool { return out.Image }) ||
		slices.ContainsFunc(o.Inputs, func(in wire.Input) bool { return in.Image })
}

// Fleet transfers the blobs of one lease to and from the daemons.
type Fleet interface {
	registry.Store
	Fetch(ctx context.Context, name string, d artifactmodel.Digest, file string) error
}

// Job is one job attempt's session with the agent's image registry. Call EndSteps first, then Pack for each image, and finally Close.
type Job struct {
	Env map[string]string // environment variables that tell the job the names of its images

	session     *registry.Session
	declared    []declared
	inContainer bool
	used        chan<- struct{}
}

// Open starts an image registry session for a job. The job can push its own images, and pull the images of the jobs that it depends on.
func (m *Manager) Open(ctx context.Context, o wire.Offer, extras model.Extras, w *workspace.Workspace, fleet Fleet) (*Job, error) {
	dir := filepath.Join(w.Path(workspace.Stage), "images")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	session, err := m.server.Open(ctx, fleet, dir)
	if err != nil {
		return nil, err
	}
	j := &Job{Env: map[string]string{}, session: session, inContainer: extras.Image != "", used: m.used}
	for _, out := range o.Outputs {
		if out.Image {
			tag := tagOf(extras, o.Lease, extras.JobName, out.Name)
			j.declared = append(j.declared, declared{out.Name, tag})
			j.name(out.Name, tag)
		}
	}
	if len(j.declared) == 0 {
		session.WaitForStore()
	}
	for _, in := range o.Inputs {
		if !in.Image {
			continue
		}
		image, err := fetchIndex(ctx, fleet, in, filepath.Join(dir, "index"))
		if err != nil {
			session.Close()
			return nil, fmt.Errorf("the image %s of %s cannot be fetched: %w", in.Name, in.Job, err)
		}
		tag := tagOf(extras, o.Lease, in.Job, in.Name)
		session.Tag(tag, image)
		j.name(in.Name, tag)
	}
	if err := session.Configure(w.Path(workspace.Home)); err != nil {
		session.Close()
		return nil, fmt.Errorf("the job's credential for the image registry cannot be written: %w", err)
	}
	return j, nil
}

// name sets the environment variables that give the job the registry reference of an image output. It
// does not overwrite a variable that is already set.
func (j *Job) name(output, tag string) {
	for _, variable := range []string{model.ImageVariable, model.ImageVariableOf(output)} {
		j.Env[variable] = cmp.Or(j.Env[variable], j.session.Address+"/"+repository+":"+tag)
	}
}

// fetchIndex fetches the index of a container image that another job has produced as an output.
func fetchIndex(ctx context.Context, fleet Fleet, in wire.Input, file string) (v1.Descriptor, error) {
	d, err := artifactmodel.ParseDigest(in.Digest)
	if err != nil {
		return v1.Descriptor{}, err
	}
	if err := fleet.Fetch(ctx, "the image "+in.Name, d, file); err != nil {
		return v1.Descriptor{}, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return v1.Descriptor{}, err
	}
	var index v1.Index
	if err := json.Unmarshal(text, &index); err != nil || len(index.Manifests) != 1 {
		return v1.Descriptor{}, errors.New("the image index does not list exactly one image")
	}
	return index.Manifests[0], nil
}

const unreachableHint = `== hint: %s is the agent's loopback, which a container reaches only on the machine's own network.
== For docker buildx, create the builder with: docker buildx create --use --driver-opt network=host
== or build with --load, and then run: docker push "$FORGEYARD_IMAGE". Start any other container with --network host.
`

// EndSteps is called when a job's steps have finished. It revokes the job's registry credential, and writes an explanation
// of any registry failure to log. It looks for such failures in `output`, the last part of what the steps printed.
func (j *Job) EndSteps(output []byte, log io.Writer) {
	j.session.Revoke()
	// The registry cannot tell that a job failed to connect to it, so look for the connection error in the job's output.
	if bytes.Contains(output, []byte(j.session.Address+": connect: ")) {
		_, _ = fmt.Fprintf(log, unreachableHint, j.session.Address)
	}
	if err := j.session.BrokenDownload(); err != nil {
		_, _ = fmt.Fprintf(log, "== warning: the download of a layer broke off: %v\n", err)
	}
	if names := unkept(classify(j.session.Pushes()), j.declared); len(names) > 0 {
		_, _ = fmt.Fprintf(log, "== warning: no output keeps the images of %s: declare an output named like each program\n", strings.Join(names, ", "))
	}
}

// Pack prepares a job output that is a container image. It waits until the fleet has stored all of the image's blobs,
// writes the image index to the given file, and returns a description of that file. The output consists only of the index.
func (j *Job) Pack(ctx context.Context, out model.Output, file string, log io.Writer) (wire.Store, error) {
	all := classify(j.session.Pushes())
	pushes := candidates(all, j.declared, slices.IndexFunc(j.declared, func(d declared) bool { return d.name == out.Name }))
	if len(pushes) == 0 {
		reason := fmt.Sprintf("the declared output %s is missing: no image was pushed to $%s", out.Name, model.ImageVariableOf(out.Name))
		if len(all) > 0 {
			reason += "; the job pushed " + strings.Join(namesOf(all), ", ")
		} else if j.inContainer {
			reason += "; a job with an image reaches its agent's loopback only with --network host"
		}
		return wire.Store{}, &outputs.JobError{Reason: reason}
	}
	image, replaced, err := choose(out.Name, pushes)
	if err != nil {
		return wire.Store{}, err
	}
	if replaced {
		_, _ = fmt.Fprintf(log, "== warning: ko pushed several images under one name, and the output %s keeps only the last; "+
			"to keep several programs, leave out --bare and declare an output named like each\n", out.Name)
	}
	stored, err := j.session.Blobs(ctx, image)
	if err != nil {
		return wire.Store{}, fmt.Errorf("the output %s cannot be stored: %w", out.Name, err)
	}
	var blobs []string
	for _, d := range stored {
		blobs = append(blobs, d.String())
	}
	index := v1.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageIndex, Manifests: []v1.Descriptor{image}}
	text, _ := json.Marshal(index) // The error is ignored, because strings and numbers can always be encoded.
	output := wire.Store{Name: out.Name, Path: out.Path, Size: int64(len(text)), Digest: artifactmodel.DigestOf(text).String(), Blobs: &blobs}
	return output, os.WriteFile(file, text, 0o600)
}

// Close cancels the uploads of the job's image layers that are not stored yet. It also triggers a
// background cleanup of old images in this machine's container runtimes.
func (j *Job) Close() {
	j.session.Close()
	select {
	case j.used <- struct{}{}:
	default:
	}
}
