// This file contains the checksum that a bucket with Object Lock needs on every put.

package s3client

import (
	"crypto/md5"
	"encoding/base64"
	"io"
)

// ContentMD5 returns the value of the Content-MD5 header for a body. Every S3 server supports that header, unlike x-amz-checksum-sha256.
func ContentMD5(body io.Reader) (string, error) {
	sum := md5.New()
	_, err := io.Copy(sum, body)
	return base64.StdEncoding.EncodeToString(sum.Sum(nil)), err
}
