// The images of an attempt: their names, its session with the agent's registry, and storing what it has pushed.

package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	v1 "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/runner/internal/registry"
	"github.com/forgeyard/forgeyard/roles/runner/internal/wire"
	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// imageRepository follows the registry's address. It is the same for all jobs, because Docker remembers by it which
// layers it has pushed.
const imageRepository = "/forgeyard/image"

func usesImages(o wire.Offer) bool {
	return slices.ContainsFunc(o.Outputs, func(out model.Output) bool { return out.Image }) ||
		slices.ContainsFunc(o.Inputs, func(in wire.Input) bool { return in.Image })
}

// imageTag is SERIES-LEASE. The lease keeps jobs that share a runtime's store from pushing one another's image, and
// sorts by time. A series is the builds of one image, of which only the newest stays on the agent.
func imageTag(j job, o wire.Offer, maker, output string) string {
	return shortHash(fmt.Sprintf("%q %q %q %q", j.CacheScope, j.JobName, maker, output)) + "-" + o.Lease
}

// openImages lets a job push its images and pull those of its needs, and adds their names to its variables.
func (a *Agent) openImages(ctx context.Context, at *attempt, j job, w workspace) (*registry.Session, error) {
	dir, o := filepath.Join(w.path(stagePart), "images"), at.offer
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, err
	}
	session, err := a.registry.Open(ctx, leaseBlobs{a, at}, dir)
	if err != nil {
		return nil, err
	}
	name := func(output, tag string) {
		j.env[model.ImageVariable] = session.Address + imageRepository + ":" + tag
		j.env[model.ImageVariableOf(output)] = j.env[model.ImageVariable]
	}
	// The last one that is named wins: the job's own before those of its needs, and the first of each before the others.
	for _, in := range slices.Backward(o.Inputs) {
		if !in.Image {
			continue
		}
		image, err := a.fetchIndex(ctx, at, in, filepath.Join(dir, "index"))
		if err != nil {
			session.Close()
			return nil, fmt.Errorf("the image %s of %s cannot be fetched: %w", in.Name, in.Job, err)
		}
		session.Tag(imageTag(j, o, in.Job, in.Name), image)
		name(in.Name, imageTag(j, o, in.Job, in.Name))
	}
	for _, out := range slices.Backward(o.Outputs) {
		if out.Image {
			name(out.Name, imageTag(j, o, j.JobName, out.Name))
		}
	}
	if err := session.Configure(w.path(homePart)); err != nil {
		session.Close()
		return nil, fmt.Errorf("the credential for images cannot be written: %w", err)
	}
	return session, nil
}

// closeImages ends a job's credential, and has older images removed from the machine's stores.
func (a *Agent) closeImages(session *registry.Session) {
	session.Close()
	select {
	case a.usedImages <- struct{}{}:
	default:
	}
}

// fetchIndex returns the image that an output of another job names.
func (a *Agent) fetchIndex(ctx context.Context, at *attempt, in wire.Input, file string) (v1.Descriptor, error) {
	d, err := artifact.ParseDigest(in.Digest)
	if err != nil {
		return v1.Descriptor{}, err
	}
	err = a.withTransferTimeout(ctx, func(ctx context.Context) error {
		return a.retry(ctx, at, "waiting for the image "+in.Name, func() error { return a.download(ctx, at.offer.Lease, d, file) })
	})
	if err != nil {
		return v1.Descriptor{}, err
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return v1.Descriptor{}, err
	}
	var index v1.Index
	if err := json.Unmarshal(text, &index); err != nil || len(index.Manifests) != 1 {
		return v1.Descriptor{}, errors.New("its index does not name one image")
	}
	return index.Manifests[0], nil
}

// packImage writes the index of a pushed image to a file. The index is the output, and its blobs are stored already.
func packImage(ctx context.Context, j job, o wire.Offer, out model.Output, file string) (packed, error) {
	image, pushed := j.images.Tagged(imageTag(j, o, j.JobName, out.Name))
	if !pushed && j.env[model.ImageVariableOf(out.Name)] == j.env[model.ImageVariable] {
		image, pushed = j.images.Tagged("latest") // as a program does that is given only the repository
	}
	if !pushed {
		hint := ""
		if j.Image != "" {
			hint = "; a job with an image reaches its agent's loopback only with --network host"
		}
		return packed{}, &errNoOutput{
			fmt.Sprintf("the declared output %s is missing: no image was pushed to $%s%s", out.Name, model.ImageVariableOf(out.Name), hint),
		}
	}
	blobs, err := j.images.Blobs(ctx, image)
	if err != nil {
		return packed{}, fmt.Errorf("the output %s cannot be stored: %w", out.Name, err)
	}
	index := v1.Index{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: v1.MediaTypeImageIndex, Manifests: []v1.Descriptor{image}}
	text, _ := json.Marshal(index) // only strings and numbers
	p := packed{size: int64(len(text)), digest: artifact.DigestOf(text)}
	for _, d := range blobs {
		p.blobs = append(p.blobs, d.String())
	}
	return p, os.WriteFile(file, text, 0o600)
}

// leaseBlobs is the registry's store. Each call outlasts the loss of a daemon.
type leaseBlobs struct {
	agent *Agent
	at    *attempt
}

func (l leaseBlobs) retry(ctx context.Context, what string, f func(context.Context) error) error {
	return l.agent.withTransferTimeout(ctx, func(ctx context.Context) error {
		return l.agent.retry(ctx, l.at, what, func() error { return f(ctx) })
	})
}

func (l leaseBlobs) Claim(ctx context.Context, d digest.Digest) (size int64, present bool, err error) {
	err = l.retry(ctx, "asking for a layer", func(ctx context.Context) error {
		stream, ready, err := l.agent.openTransfer(ctx, wire.Transfer{ClaimBlob: &wire.Fetch{Lease: l.at.offer.Lease, Digest: d.String()}})
		if err == nil {
			stream.done()
			size, present = ready.Size, !ready.Absent
		}
		return err
	})
	return size, present, err
}

func (l leaseBlobs) Put(ctx context.Context, d digest.Digest, size int64, file string) error {
	blob := wire.Store{Lease: l.at.offer.Lease, Size: size, Digest: d.String()}
	return l.retry(ctx, "storing a layer", func(ctx context.Context) error {
		return l.agent.upload(ctx, wire.Transfer{StoreBlob: &blob}, blob, file)
	})
}

func (l leaseBlobs) Get(ctx context.Context, d digest.Digest, file string) error {
	want, err := artifact.ParseDigest(d.String())
	if err != nil {
		return err
	}
	fetch := wire.Transfer{FetchBlob: &wire.Fetch{Lease: l.at.offer.Lease, Digest: d.String()}}
	return l.retry(ctx, "waiting for a layer", func(ctx context.Context) error { return l.agent.receive(ctx, fetch, want, file) })
}
