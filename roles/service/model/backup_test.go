// This file tests the validation of the addresses of backup repositories.

package model

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestBackupURLValidationErrorHidesThePassword(t *testing.T) {
	for address, want := range map[string]string{
		"s3:https://s3.example.org:9000/backups/db":   "<nil>",
		"s3://s3.example.org/backups":                 "<nil>",
		"rest:https://rest.example.org/team@shop/":    "<nil>",
		"b2:backups:db":                               "<nil>",
		"s3://backups/db":                             "needs the server",
		"s3:https://s3.example.org/${BUCKET}":         "not expanded",
		"s3:$ENDPOINT/backups":                        "not expanded",
		"rest:http://shop:hidden@127.0.0.1/":          "would see the password",
		"rest:http://shop:a/hidden+b@127.0.0.1:9/r":   "would see the password",
		"rest:http://shop:/hidden#$x@127.0.0.1/":      "would see the password",
		"s3:https://KEY:123/hidden@s3.example.org/db": "would see the password",
	} {
		b := Backup{Repository: address, Secrets: []string{"RESTIC_PASSWORD", "AWS_REGION"}}
		require.Contains(t, fmt.Sprint(b.check()), want, address)
		require.NotContains(t, fmt.Sprint(b.check(), b.ShownRepository()), "hidden")
	}
}
