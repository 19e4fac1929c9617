// Package pointers reads from each publisher which version a release channel points to. Recoveries and doctor's findings use that. It writes nothing.
package pointers

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"strings"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	clustermodel "github.com/forgeyard/forgeyard/cluster/model"
	"github.com/forgeyard/forgeyard/roles/artifact"
	"github.com/forgeyard/forgeyard/roles/release"
	"github.com/forgeyard/forgeyard/roles/release/model"
	"github.com/forgeyard/forgeyard/transport/tasks"
)

// readers is how many pointers are read at a time.
const readers = 16

// Publishers holds, by name, the publishers that store which version each channel points to. Webhook publishers store nothing, and are not included.
type Publishers map[string]model.Publisher

// Open returns the configured release publishers, together with those in `own`, which come from an
// embedding program. The publishers do not need to be closed.
func Open(configured []config.Publisher, own Publishers) (Publishers, error) {
	all := Publishers{}
	maps.Copy(all, own)
	transport := &http.Transport{Proxy: http.ProxyFromEnvironment, DisableKeepAlives: true}
	for _, p := range configured {
		switch p.Kind {
		case config.DirectoryPublisher:
			all[p.Name] = release.Directory(p.Path)
		case config.S3Publisher:
			access, accessErr := secret(p.AccessKey)
			key, keyErr := secret(p.SecretKey)
			bucket, err := release.S3(p.URL, artifact.Credentials{AccessKey: access, SecretKey: key}, transport)
			if err := errors.Join(accessErr, keyErr, err); err != nil {
				return nil, &config.Error{
					Code: config.CodeInvalid, Path: "release.publishers", Err: err, Hint: "correct the publisher " + p.Name + ", or provide its secret",
				}
			}
			all[p.Name] = bucket
		}
	}
	return all, nil
}

func secret(ref config.SecretRef) (string, error) {
	if ref.IsZero() {
		return "", nil
	}
	text, err := ref.Read()
	return strings.TrimSpace(string(userinput.Text(text))), err
}

// Pointer is the result of asking one publisher which release a channel points to.
type Pointer struct {
	Channel   clustermodel.ChannelPointer
	Publisher string
	Found     model.Pointer // zero when the publisher has none
	Err       error
}

// Read asks the publishers of each release channel which version it points to. It returns when ctx is done, even if a file system hangs.
func (all Publishers) Read(ctx context.Context, channels []clustermodel.ChannelPointer) (list []Pointer) {
	for _, c := range channels {
		for _, name := range c.Publishers {
			if all[name] != nil {
				list = append(list, Pointer{Channel: c, Publisher: name, Err: context.DeadlineExceeded})
			}
		}
	}
	type result struct {
		i int
		Pointer
	}
	work, results := make(chan result, len(list)), make(chan result, len(list))
	for i, p := range list {
		work <- result{i, p}
	}
	close(work)
	for range min(readers, len(list)) {
		go func() {
			for r := range work {
				r.Err = tasks.Protect(func() (err error) {
					r.Found, _, err = all[r.Publisher].ReadPointer(ctx, r.Channel.Project, r.Channel.Name)
					return err
				})
				results <- r
			}
		}()
	}
	for range list {
		select {
		case r := <-results:
			list[r.i] = r.Pointer
		case <-ctx.Done():
			return list
		}
	}
	return list
}
