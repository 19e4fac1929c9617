// This file defines the warnings that a host reports about a service which is still healthy.

package wire

import (
	"slices"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// Warning is something that an operator should know. Programs must check its Code; its Text is only for people.
type Warning struct {
	Code WarningCode `json:"code"`
	Text string      `json:"text"`
	// Uses is set with WarnBlocked if a used environment cannot be reached.
	Uses bool `json:"uses,omitempty"`
}

// WarningCode identifies a kind of warning. The codes are stored, so they never change.
type WarningCode string

// These are the kinds of warning.
const (
	WarnBlocked      WarningCode = "blocked"      // a process cannot connect to something that it needs
	WarnSharedUser   WarningCode = "shared-user"  // two environments share user ids
	WarnFewUsers     WarningCode = "few-users"    // the host is running out of user ids
	WarnServiceFile  WarningCode = "service-file" // an entry of service.yaml has no effect; there can be several
	WarnRedirect     WarningCode = "health-redirect"
	WarnOutOfMemory  WarningCode = "out-of-memory"
	WarnUnwritable   WarningCode = "unwritable-volume"
	WarnUnconverted  WarningCode = "unconverted-files"
	WarnUnkeptVolume WarningCode = "unkept-volume"
	// WarnUnkeptChanged means that files have changed in a folder that WarnUnkeptVolume names.
	WarnUnkeptChanged WarningCode = "unkept-changed"
	// WarnUnkeptScratch means that some of the image's VOLUME folders are not persisted, and that they hold only temporary files.
	WarnUnkeptScratch WarningCode = "unkept-scratch"
	WarnForcedStop    WarningCode = "forced-stop"
	WarnDeactivate    WarningCode = "deactivate-failed"
	WarnBackupStop    WarningCode = "stopped-for-backup"
	WarnRefusedClient WarningCode = "refused-client" // the access rule has refused a client of the private port
	WarnRefusedHeader WarningCode = "refused-proxy-header"
)

// These are the opening words of three warnings.
const (
	Blocked    = "a firewall may be in the way"
	SharedUser = "it runs with the same user id"
	FewUsers   = "the host is running out of user ids for environments"
)

// UnkeptChanged is the text of WarnUnkeptChanged.
const UnkeptChanged = "its containers may hold new files there, so a deployment needs --yes"

// WarnOfUnkeptVolumes calls warn if a container image declares a VOLUME for which the service has no volume.
func WarnOfUnkeptVolumes(s model.Service, declared map[string]struct{}, warn func(WarningCode, string)) {
	switch text := s.UnkeptVolumes(declared); {
	case s.LosesData(declared):
		warn(WarnUnkeptVolume, text)
	case text != "":
		warn(WarnUnkeptScratch, text)
	}
}

// Repeats reports whether w says the same as an earlier warning, possibly with other numbers.
func (w Warning) Repeats(earlier Warning) bool {
	return w.Code == earlier.Code && (w.Code != WarnServiceFile || w.Text == earlier.Text)
}

// Warn adds a warning to the report.
func (r *Report) Warn(code WarningCode, text string) { r.Add(Warning{Code: code, Text: text}) }

// Add is like Warn, for a warning with further details.
func (r *Report) Add(w Warning) {
	if len(r.Warnings) > 0 {
		r.Warning += "; "
	}
	r.Warning += w.Text
	r.Warnings = append(r.Warnings, w)
}

// WarningOf returns the text of the report's warning with one of the given codes. Earlier codes take precedence.
func (r Report) WarningOf(codes ...WarningCode) (text string, found bool) {
	for _, code := range codes {
		if i := slices.IndexFunc(r.Warnings, func(w Warning) bool { return w.Code == code }); i >= 0 {
			return r.Warnings[i].Text, true
		}
	}
	return "", false
}
