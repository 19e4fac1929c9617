// This file turns the errors of an S3 server into explanations for the operator.

package s3client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"regexp"
	"strings"

	"github.com/minio/minio-go/v7"
)

var markup = regexp.MustCompile(`<[^>]*>`)

// Describe formats an S3 error response as one line, with its HTTP status, error code and message. It
// strips HTML tags, which appear if the response is a proxy's error page.
func Describe(answer minio.ErrorResponse) string {
	text := strings.TrimSpace(fmt.Sprintf("%d %s", answer.StatusCode, http.StatusText(answer.StatusCode)))
	// Skip a code with spaces, because the MinIO client uses the HTTP status line if the response has no error code.
	if answer.Code != "" && !strings.Contains(answer.Code, " ") {
		text += fmt.Sprintf(" (%.64s)", answer.Code)
	}
	message := strings.Join(strings.Fields(markup.ReplaceAllString(answer.Message, " ")), " ")
	if message = strings.TrimSpace(strings.ReplaceAll(message, text, "")); message != "" {
		text += fmt.Sprintf(": %.300s", message)
	}
	return text
}

// RegionAdvice returns a hint on how to fix the bucket's URL if an S3 error indicates the wrong region. Otherwise it returns "".
func RegionAdvice(answer minio.ErrorResponse) string {
	switch answer.Code {
	case "AuthorizationHeaderMalformed", "InvalidRegion", "InvalidRegionName", "PermanentRedirect", "IllegalLocationConstraintException":
	default:
		if answer.StatusCode != http.StatusMovedPermanently {
			return ""
		}
	}
	if answer.Region == "" {
		return "add the bucket's region to its URL, as region=NAME"
	}
	return fmt.Sprintf("the bucket is in the region %.64s; add region=%.64[1]s to its URL", answer.Region)
}

// ConnectionAdvice returns what to do about a failure of DNS or TLS, or "" for any other error.
func ConnectionAdvice(err error) string {
	switch {
	case errors.As(err, new(*net.DNSError)):
		return "check the endpoint in the bucket's URL, and the machine's name servers"
	case errors.As(err, new(*tls.CertificateVerificationError)):
		return "give the bucket a valid certificate, or add its authority to those that the machine trusts"
	case errors.As(err, new(tls.RecordHeaderError)), errors.Is(err, http.ErrSchemeMismatch):
		return "the endpoint does not speak TLS; correct its port, or add insecure=true to the bucket's URL"
	}
	return ""
}

// Unimplemented reports whether the server lacks a feature that a request needs, such as conditional writes.
func Unimplemented(err error) bool {
	answer := minio.ToErrorResponse(err)
	return answer.StatusCode == http.StatusNotImplemented || answer.Code == "NotImplemented"
}
