// This file tests how the region and role credentials are found. Every service is a mock on loopback, and every S3 endpoint that is used is one too.

package s3client

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const loopback = "127.0.0.1:9000"

// bareEnvironment hides the AWS settings of whoever runs the tests.
func bareEnvironment(t *testing.T) {
	for _, entry := range os.Environ() {
		if name, _, _ := strings.Cut(entry, "="); strings.HasPrefix(name, "AWS_") {
			t.Setenv(name, "")
		}
	}
	t.Setenv("HOME", t.TempDir())
}

func TestRegionComesFromTheEnvironment(t *testing.T) {
	bareEnvironment(t)
	require.Equal(t, "us-east-1", Region("", "s3.amazonaws.com"))
	t.Setenv("AWS_DEFAULT_REGION", "ca-central-1")
	require.Equal(t, "ca-central-1", Region("", loopback))
	t.Setenv("AWS_REGION", "eu-west-1")
	require.Equal(t, "eu-west-1", Region("", "s3.amazonaws.com"))
	require.Equal(t, "ap-south-1", Region("", "s3.ap-south-1.amazonaws.com"))
	require.Equal(t, "auto", Region("auto", "s3.ap-south-1.amazonaws.com"))
}

// This test only selects a provider, and fetches nothing.
func TestInstanceMetadataCredentialsAreUsedOnlyForAWSEndpoints(t *testing.T) {
	bareEnvironment(t)
	require.Nil(t, roleOf(loopback, "r"))
	require.Nil(t, roleOf("minio.example.com", "r"))
	require.NotNil(t, roleOf("s3.amazonaws.com:443", "r"))
	t.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	require.Nil(t, roleOf("s3.amazonaws.com", "r"))
}

func TestAWSRoleCredentialsAreFetchedUnlessKeysAreSet(t *testing.T) {
	var down atomic.Bool
	var issued atomic.Int64
	mock := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		expired := time.Now().Add(-time.Minute).UTC().Format(time.RFC3339) // already expired, so that every use fetches new credentials
		const roles = "/latest/meta-data/iam/security-credentials/"
		instance := r.Header.Get("X-aws-ec2-metadata-token") == "session"
		switch path := r.URL.Path; {
		case down.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		case path == "/latest/api/token" && r.Method == http.MethodPut:
			fmt.Fprint(w, "session")
		case path == roles && instance:
			fmt.Fprint(w, "builder")
		case path == roles+"builder" && instance, path == "/pod" && r.Header.Get("Authorization") == "pod-token":
			fmt.Fprintf(w, `{"Code":"Success","AccessKeyId":"key%d","SecretAccessKey":"s","Token":"t","Expiration":%q}`, issued.Add(1), expired)
		case r.FormValue("WebIdentityToken") == "pod-token":
			fmt.Fprintf(w, `<AssumeRoleWithWebIdentityResponse xmlns="https://sts.amazonaws.com/doc/2011-06-15/"><AssumeRoleWithWebIdentityResult><Credentials>
				<AccessKeyId>key%d</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken><Expiration>%s</Expiration>
				</Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`, issued.Add(1), expired)
		default:
			w.WriteHeader(http.StatusUnauthorized)
		}
	}))
	defer mock.Close()
	token := filepath.Join(t.TempDir(), "token")
	require.NoError(t, os.WriteFile(token, []byte("pod-token"), 0o600))
	for name, env := range map[string]map[string]string{
		"instance":     {},
		"pod identity": {"AWS_CONTAINER_CREDENTIALS_FULL_URI": mock.URL + "/pod", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE": token},
		"web identity": {"AWS_WEB_IDENTITY_TOKEN_FILE": token, "AWS_ROLE_ARN": "arn:aws:iam::1:role/builder"},
	} {
		t.Run(name, func(t *testing.T) {
			bareEnvironment(t)
			t.Setenv("AWS_EC2_METADATA_SERVICE_ENDPOINT", mock.URL)
			t.Setenv("AWS_ENDPOINT_URL_STS", mock.URL)
			for k, v := range env {
				t.Setenv(k, v)
			}
			creds := Credentials(loopback, "r")
			down.Store(true)
			_, err := creds.GetWithContext(nil)
			require.ErrorContains(t, err, "could not be fetched")
			down.Store(false)
			for range 2 {
				want := fmt.Sprint("key", issued.Load()+1)
				v, err := creds.GetWithContext(nil)
				require.NoError(t, err)
				require.Equal(t, []string{want, "t"}, []string{v.AccessKeyID, v.SessionToken})
			}
			t.Setenv("AWS_ACCESS_KEY_ID", "own")
			t.Setenv("AWS_SECRET_ACCESS_KEY", "s")
			v, err := Credentials(loopback, "r").GetWithContext(nil)
			require.NoError(t, err)
			require.Equal(t, "own", v.AccessKeyID)
		})
	}
}
