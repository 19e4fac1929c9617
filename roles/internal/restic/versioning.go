// This file says what the versioning of a repository's bucket means for its backups.

package restic

// Versioning says what becomes of a deleted object of a bucket. It is a stored format.
type Versioning string

// These are the values of Versioning.
const (
	VersioningUnknown Versioning = ""
	VersioningOff     Versioning = "off"
	VersionsStay      Versioning = "forever"
	VersionsExpire    Versioning = "expiring"
)

// ExpiryRule is a lifecycle configuration of S3 that deletes old versions after 30 days.
const ExpiryRule = `{"Rules": [{"ID": "old-versions", "Status": "Enabled", "Filter": {"Prefix": ""}, ` +
	`"NoncurrentVersionExpiration": {"NoncurrentDays": 30}, "Expiration": {"ExpiredObjectDeleteMarker": true}}]}`

// Flaw says what is wrong with such a bucket, and how to correct that. It returns false if nothing is known to be.
func (v Versioning) Flaw() (problem, fix string, found bool) {
	switch v {
	case VersioningOff:
		return "has no versioning, so whoever has its keys can destroy the backups",
			"turn its versioning on, and give it this lifecycle rule: " + ExpiryRule, true
	case VersionsStay:
		return "has no rule that expires old versions, so deleted backups take its space forever",
			"give it this lifecycle rule: " + ExpiryRule, true
	}
	return "", "", false
}
