// This file accesses a fleet's S3 bucket from the operator's machine, and tests it before the daemons depend on it.

package installer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/setup"
	"github.com/forgeyard/forgeyard/roles/artifact"
)

// trialTimeout is the timeout for testing access to a bucket. A failed test causes only a warning.
const trialTimeout = 30 * time.Second

// BucketAccess holds an artifact store's URL, and the AWS environment variables with which to access it.
type BucketAccess struct {
	url    string
	getenv func(string) string
}

// DaemonsAccess returns the S3 keys and region that the daemons use. Testing the bucket with these
// reveals the access errors that the daemons would get.
func DaemonsAccess(folder setup.Fleet) BucketAccess {
	return AccessTo(setup.StoreURL(folder), setup.DaemonVariables(folder))
}

// AccessTo returns the access to a store with the given AWS variables.
func AccessTo(storeURL string, variables map[string]string) BucketAccess {
	return BucketAccess{storeURL, func(name string) string { return variables[name] }}
}

// ErrUnclaimed is the answer of a store that was opened with NonClaimingSite, if it is empty.
var ErrUnclaimed = errors.New("no cluster has used the artifact store")

// NonClaimingSite is an artifact.Site that never claims an empty store.
type NonClaimingSite struct{}

// MayClaim implements artifact.Site.
func (NonClaimingSite) MayClaim(context.Context) error { return ErrUnclaimed }

// MayDelete implements artifact.Site.
func (NonClaimingSite) MayDelete(context.Context) error { return errors.ErrUnsupported }

// IsBucket reports whether the store is a bucket.
func (b BucketAccess) IsBucket() bool { return strings.HasPrefix(b.url, "s3:") }

// HasKeys reports whether S3 access keys are configured. There are none if the daemons use an IAM
// role, which is not available on the operator's machine.
func (b BucketAccess) HasKeys() bool { return b.getenv("AWS_ACCESS_KEY_ID") != "" }

// Resolve returns the URL and the options for opening the bucket with package artifact.
func (b BucketAccess) Resolve() (string, artifact.Options) {
	var options artifact.Options
	if b.HasKeys() {
		keys := artifact.Credentials{
			AccessKey: b.getenv("AWS_ACCESS_KEY_ID"), SecretKey: b.getenv("AWS_SECRET_ACCESS_KEY"), SessionToken: b.getenv("AWS_SESSION_TOKEN"),
		}
		options.Credentials = func() (artifact.Credentials, error) { return keys, nil }
	}
	address, err := url.Parse(b.url)
	if err != nil {
		return b.url, options // The error is ignored here, because opening the store reports it.
	}
	if query, region := address.Query(), cmp.Or(b.getenv("AWS_REGION"), b.getenv("AWS_DEFAULT_REGION")); region != "" && !query.Has("region") {
		query.Set("region", region)
		address.RawQuery = query.Encode()
	}
	return address.String(), options
}

// Try checks that the keys may use the bucket.
func (b BucketAccess) Try(ctx context.Context) error {
	address, options := b.Resolve()
	return artifact.TryBucket(ctx, address, options)
}

// Warnings tests the artifact store's bucket, if credentials for it are available. A failure is only a
// warning, because the bucket may accept requests only from the daemons' network.
func (b BucketAccess) Warnings(ctx context.Context) []string {
	if !b.IsBucket() || !b.HasKeys() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	if err := b.Try(ctx); err != nil {
		return []string{"the artifact store's bucket cannot be used from this machine: " + WithHint(err)}
	}
	return nil
}

// BucketWarnings tests the store at a URL and returns warnings. It does so only if the store is a bucket, and getenv provides AWS keys.
func BucketWarnings(ctx context.Context, storeURL string, getenv func(string) string) []string {
	return BucketAccess{storeURL, getenv}.Warnings(ctx)
}

// WithHint returns the text of a store's error, followed by what to do about it.
func WithHint(err error) string {
	if failure, ok := errors.AsType[*cluster.Error](err); ok && failure.Hint != "" && failure.Hint != artifact.ErrUnavailable.Hint {
		return fmt.Sprintf("%v; %s", err, failure.Hint)
	}
	return err.Error()
}

// StaleKeysWarning is called after the backup's access keys have changed. It returns a warning if the
// daemons still use the old keys for the artifact store, and "" otherwise.
func (b Backups) StaleKeysWarning(old, current setup.Recovery) string {
	daemons := DaemonsAccess(b.Fleet.Folder)
	shares := func(r setup.Recovery) bool {
		return daemons.getenv("AWS_ACCESS_KEY_ID") == r.Secrets["AWS_ACCESS_KEY_ID"] &&
			daemons.getenv("AWS_SECRET_ACCESS_KEY") == r.Secrets["AWS_SECRET_ACCESS_KEY"]
	}
	if !daemons.IsBucket() || !daemons.HasKeys() || !shares(old) || shares(current) {
		return ""
	}
	return fmt.Sprintf("the daemons still use the old keys for the artifact store; before those stop working, replace them in %s, "+
		"and run: forgeyard fleet apply", filepath.Join(b.Fleet.Folder.Dir, "files", "daemon", "environment"))
}
