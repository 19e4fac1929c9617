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

// bucketAccess holds an artifact store's URL, and the AWS environment variables with which to access it.
type bucketAccess struct {
	url    string
	getenv func(string) string
}

// daemonsAccess returns the S3 keys and region that the daemons use. Testing the bucket with these
// reveals the access errors that the daemons would get.
func daemonsAccess(folder setup.Fleet) bucketAccess {
	variables := setup.DaemonVariables(folder)
	return bucketAccess{setup.StoreURL(folder), func(name string) string { return variables[name] }}
}

func (b bucketAccess) isBucket() bool { return strings.HasPrefix(b.url, "s3:") }

// hasKeys reports whether S3 access keys are configured. There are none if the daemons use an IAM
// role, which is not available on the operator's machine.
func (b bucketAccess) hasKeys() bool { return b.getenv("AWS_ACCESS_KEY_ID") != "" }

// resolve returns the URL and the options for opening the bucket with package artifact.
func (b bucketAccess) resolve() (string, artifact.Options) {
	var options artifact.Options
	if b.hasKeys() {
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

func (b bucketAccess) try(ctx context.Context) error {
	address, options := b.resolve()
	return artifact.TryBucket(ctx, address, options)
}

// warnings tests the artifact store's bucket, if credentials for it are available. A failure is only a
// warning, because the bucket may accept requests only from the daemons' network.
func (b bucketAccess) warnings(ctx context.Context) []string {
	if !b.isBucket() || !b.hasKeys() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, trialTimeout)
	defer cancel()
	if err := b.try(ctx); err != nil {
		return []string{"the artifact store's bucket cannot be used from this machine: " + withHint(err)}
	}
	return nil
}

// BucketWarnings tests the store at a URL and returns warnings. It does so only if the store is a bucket, and getenv provides AWS keys.
func BucketWarnings(ctx context.Context, storeURL string, getenv func(string) string) []string {
	return bucketAccess{storeURL, getenv}.warnings(ctx)
}

// withHint returns the text of a store's error, followed by what to do about it.
func withHint(err error) string {
	if failure, ok := errors.AsType[*cluster.Error](err); ok && failure.Hint != "" && failure.Hint != artifact.ErrUnavailable.Hint {
		return fmt.Sprintf("%v; %s", err, failure.Hint)
	}
	return err.Error()
}

// StaleKeysWarning is called after the backup's access keys have changed. It returns a warning if the
// daemons still use the old keys for the artifact store, and "" otherwise.
func (b Backups) StaleKeysWarning(old, current setup.Recovery) string {
	daemons := daemonsAccess(b.Installer.Folder)
	shares := func(r setup.Recovery) bool {
		return daemons.getenv("AWS_ACCESS_KEY_ID") == r.Secrets["AWS_ACCESS_KEY_ID"] &&
			daemons.getenv("AWS_SECRET_ACCESS_KEY") == r.Secrets["AWS_SECRET_ACCESS_KEY"]
	}
	if !daemons.isBucket() || !daemons.hasKeys() || !shares(old) || shares(current) {
		return ""
	}
	return fmt.Sprintf("the daemons still use the old keys for the artifact store; before those stop working, replace them in %s, "+
		"and run: forgeyard fleet apply", filepath.Join(b.Installer.Folder.Dir, "files", "daemon", "environment"))
}
