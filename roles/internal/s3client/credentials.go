// Package s3client holds the S3 code that the artifact store and the release publisher share. It finds the region and
// credentials as the AWS tools do.
package s3client

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/minio/minio-go/v7/pkg/credentials"
	"github.com/minio/minio-go/v7/pkg/s3utils"
)

// roleTimeout is the timeout of one request for an IAM role's credentials.
const roleTimeout = 5 * time.Second

// Region returns the first of: the configured region, the one in the endpoint's name, AWS_REGION, AWS_DEFAULT_REGION and
// us-east-1. It is never empty, so that no request is spent on asking for it.
func Region(configured, endpoint string) string {
	return cmp.Or(configured, s3utils.GetRegionFromURL(url.URL{Host: endpoint}), os.Getenv("AWS_REGION"), os.Getenv("AWS_DEFAULT_REGION"), "us-east-1")
}

// Credentials returns S3 credentials from the environment, the shared credentials file, or else the IAM role of the pod, task or instance.
func Credentials(endpoint, region string) *credentials.Credentials {
	return credentials.New(&ambient{
		keys: &credentials.Chain{Providers: []credentials.Provider{&credentials.EnvAWS{}, &credentials.FileAWSCredentials{}}},
		role: roleOf(endpoint, region),
	})
}

// roleOf returns the source of IAM role credentials, or nil. The instance's metadata service is asked only if the endpoint is at AWS, or if
// an environment variable names the service. Elsewhere its address may belong to an unrelated machine.
func roleOf(endpoint, region string) *credentials.IAM {
	// This transport ignores HTTP proxy settings, because a proxy must not see the credentials that the metadata service returns.
	transport := &http.Transport{DisableKeepAlives: true}
	role := &credentials.IAM{Client: &http.Client{Transport: transport, Timeout: roleTimeout}, Region: region}
	host := (&url.URL{Host: endpoint}).Hostname()
	switch metadata := os.Getenv("AWS_EC2_METADATA_SERVICE_ENDPOINT"); {
	case os.Getenv("AWS_WEB_IDENTITY_TOKEN_FILE") != "":
		role.Endpoint, transport.Proxy = os.Getenv("AWS_ENDPOINT_URL_STS"), http.ProxyFromEnvironment
	case os.Getenv("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") != "", os.Getenv("AWS_CONTAINER_CREDENTIALS_FULL_URI") != "":
	case strings.EqualFold(os.Getenv("AWS_EC2_METADATA_DISABLED"), "true"):
		return nil
	case metadata != "":
		role.Endpoint = strings.TrimSuffix(metadata, "/")
	case !strings.HasSuffix(host, ".amazonaws.com") && !strings.HasSuffix(host, ".amazonaws.com.cn"):
		return nil
	}
	return role
}

// ambient is like the S3 library's default credentials chain, but fails if an IAM role's credentials cannot be fetched. The default
// chain would send an anonymous request instead, and the resulting AccessDenied would make a temporary failure look permanent.
type ambient struct {
	keys     *credentials.Chain
	role     *credentials.IAM
	fromRole bool
}

// RetrieveWithCredContext implements credentials.Provider.
func (a *ambient) RetrieveWithCredContext(cc *credentials.CredContext) (credentials.Value, error) {
	v, err := a.keys.RetrieveWithCredContext(cc)
	if a.fromRole = v.AccessKeyID == "" && a.role != nil; !a.fromRole {
		return v, err
	}
	if v, err = a.role.RetrieveWithCredContext(cc); err != nil {
		return v, fmt.Errorf("no AWS access key is set, and the IAM role's credentials could not be fetched: %w", err)
	}
	return v, nil
}

// Retrieve implements credentials.Provider.
func (a *ambient) Retrieve() (credentials.Value, error) { return a.RetrieveWithCredContext(nil) }

// IsExpired implements credentials.Provider.
func (a *ambient) IsExpired() bool {
	if a.fromRole {
		return a.role.IsExpired()
	}
	return a.keys.IsExpired()
}

// From returns credentials that never expire. It calls the function read to get them when they are first needed.
func From(read func() (credentials.Value, error)) *credentials.Credentials {
	return credentials.New(given(read))
}

type given func() (credentials.Value, error)

// Retrieve implements credentials.Provider.
func (read given) Retrieve() (credentials.Value, error) {
	v, err := read()
	v.SignerType = credentials.SignatureV4
	return v, err
}

// RetrieveWithCredContext implements credentials.Provider.
func (read given) RetrieveWithCredContext(*credentials.CredContext) (credentials.Value, error) {
	return read.Retrieve()
}

// IsExpired implements credentials.Provider.
func (given) IsExpired() bool { return false }
