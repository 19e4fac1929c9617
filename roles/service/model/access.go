// This file defines who may visit an environment: its access rule, and its maintenance.

package model

import (
	"errors"
	"fmt"
	"net/http"
	"net/netip"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/forgeyard/forgeyard/cluster/access"
	"github.com/forgeyard/forgeyard/cluster/config/userinput"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
	"github.com/forgeyard/forgeyard/transport/lazyregexp"
)

// Access restricts who may visit an environment. If it has both a password and addresses, either is enough.
type Access struct {
	// PasswordSecret names the stored secret of the environment that holds the password for HTTP basic authentication.
	PasswordSecret string `json:"password_secret,omitempty"`
	// User is the name that visitors must give with the password. By default any name is accepted.
	User string `json:"user,omitempty"`
	// Addresses lists the IP addresses and CIDR ranges of the visitors who need no password.
	Addresses []string `json:"addresses,omitempty"`
	// Origins lists the web origins, such as https://www.example.org, that may send cross-origin requests to this environment.
	// The proxy answers their CORS preflight requests itself, because browsers send preflights without the password.
	Origins []string `json:"origins,omitempty"`
}

// String describes the rule in a few words.
func (a Access) String() string {
	var ways []string
	if a.PasswordSecret != "" {
		ways = append(ways, "with the password in "+a.PasswordSecret)
	}
	if len(a.Addresses) > 0 {
		ways = append(ways, "from "+strings.Join(a.Addresses, ", "))
	}
	return "only " + strings.Join(ways, ", or ")
}

var originPattern = lazyregexp.New(`(?i)^https?://([a-z0-9.-]{1,253}|\[[0-9a-f:]+\])(:\d{1,5})?/?$`)

func (s Settings) checkAccess() error {
	a := s.Access
	switch {
	case a == nil:
		return nil
	case a.PasswordSecret == "" && len(a.Addresses) == 0:
		return errors.New("access: these settings would admit nobody; add password_secret, addresses or both")
	case !s.Public():
		return errors.New("access: the proxy enforces these rules, so the environment needs `domains` or `listen`")
	case a.PasswordSecret != "" && !runs.ValidSecretName(a.PasswordSecret): // Do not quote the value in the error, because it may be the password itself.
		return errors.New("access.password_secret: give the name of a stored secret, like SITE_PASSWORD, and not the password")
	case a.User != "" && a.PasswordSecret == "":
		return errors.New("access.user: a user name needs a password; add password_secret")
	case len(a.Origins) > 0 && a.PasswordSecret == "":
		return errors.New("access.origins: this field is needed only with a password, which blocks CORS preflight requests; " +
			"add password_secret, or remove origins")
	case len(a.Origins) > 64:
		return errors.New("access.origins: the list may have at most 64 entries")
	case len(a.User) > 128 || strings.Contains(a.User, ":") || strings.ContainsFunc(a.User, unicode.IsControl):
		return errors.New("access.user: the name may have at most 128 bytes, and no colon or control character")
	}
	for _, origin := range a.Origins {
		if !originPattern.MatchString(origin) {
			return fmt.Errorf("access.origins: %.80q is not an origin; write it like https://www.example.org, without a path or a wildcard", origin)
		}
	}
	if err := checkRanges(a.Addresses); err != nil {
		return fmt.Errorf("access.addresses: %w", err)
	}
	return nil
}

// checkRanges validates address ranges that a user has entered. It rejects an entry such as 203.0.113.7/0, where /32 or /128
// must have been meant. ParseRanges accepts such entries, because hosts must keep enforcing the rules that are already stored.
func checkRanges(entries []string) error {
	ranges, err := ParseRanges(entries)
	if err != nil {
		return err
	}
	return userinput.CheckPrefixLengths(ranges)
}

// ParseRanges reads a list of up to 256 IP addresses and CIDR ranges.
func ParseRanges(entries []string) (ranges []netip.Prefix, err error) {
	const most = 256
	if len(entries) > most {
		return nil, fmt.Errorf("the list has more than %d entries; combine them into CIDR ranges", most)
	}
	for _, entry := range entries {
		prefix, err := userinput.ParseRange(entry)
		if err != nil {
			return nil, err
		}
		ranges = append(ranges, prefix)
	}
	return ranges, nil
}

const (
	// MaxMaintenancePage is the size limit of a maintenance page, in bytes.
	MaxMaintenancePage = 128 << 10
	// DefaultRetryAfter is the default of MaintenanceRequest.RetryAfter.
	DefaultRetryAfter = 5 * time.Minute
)

// ErrMoving means that a site cannot open before a move is finished or given up.
var ErrMoving = &access.Fault{
	Status: http.StatusConflict, Code: "FY-SVC-083", Message: "the environment is closed for an unfinished move",
}

// MaintenanceRequest begins an environment's maintenance, or replaces the settings of the one in progress.
type MaintenanceRequest struct {
	Page       string   `json:"page,omitempty"`        // the HTML that visitors get; defaults to a short notice
	Allow      []string `json:"allow,omitempty"`       // the IP addresses and CIDR ranges that still reach the application
	RetryAfter Duration `json:"retry_after,omitempty"` // the value of the header Retry-After; defaults to five minutes
	Reason     string   `json:"reason,omitempty"`      // a note for the operators; visitors do not see it
	// Moves and MovesFleet are sent as parameters of the URL. See Maintenance.
	Moves      string `json:"-"`
	MovesFleet bool   `json:"-"`
}

// Validate returns an error if the request is invalid. The error begins with the field's name.
func (r MaintenanceRequest) Validate() error {
	switch {
	case len(r.Page) > MaxMaintenancePage:
		return fmt.Errorf("page: the page is larger than %d KiB; load large images from another site", MaxMaintenancePage>>10)
	case !utf8.ValidString(r.Page) || strings.ContainsRune(r.Page, 0):
		return errors.New("page: the page is not text in UTF-8; give an HTML file in that encoding")
	case len(r.Reason) > 400 || strings.ContainsFunc(r.Reason, unicode.IsControl):
		return errors.New("reason: write one line of up to 400 bytes")
	}
	if err := checkRanges(r.Allow); err != nil {
		return fmt.Errorf("allow: %w", err)
	}
	return within("retry_after", r.RetryAfter, 24*time.Hour)
}

// Maintenance describes the maintenance that an environment is in.
type Maintenance struct {
	Since      time.Time `json:"since"`
	By         string    `json:"by"`
	Reason     string    `json:"reason,omitempty"`
	Allow      []string  `json:"allow,omitempty"` // the client addresses that bypass the maintenance page
	RetryAfter Duration  `json:"retry_after"`
	PageDigest string    `json:"page_digest,omitempty"` // the SHA-256 of the custom maintenance page; absent with the default page
	// Moves names the database that env replicate is moving, if that command has begun the maintenance.
	Moves string `json:"moves,omitempty"`
	// MovesFleet is true if fleet backup --last has begun the maintenance. It is stored from feature version 14 on.
	MovesFleet bool `json:"moves_fleet,omitempty"`
}

// IsForMove reports whether a command has begun the maintenance for a move, and is to end it. m may be nil.
func (m *Maintenance) IsForMove() bool { return m != nil && (m.Moves != "" || m.MovesFleet) }

// ExplainMove names the move of a maintenance for which IsForMove is true, and says how to finish or abandon it.
// The fleet cannot tell whether the command of that move was killed.
func (m *Maintenance) ExplainMove() (move, advice string) {
	if m.MovesFleet {
		return "the move to a new server", "unless its command still runs, finish it: forgeyard fleet backup --last; " +
			"or give it up: forgeyard fleet backup --resume; on the new server, run: forgeyard fleet restore --data"
	}
	return "the move of " + m.Moves,
		"unless its command still runs, repeat it with its flags: forgeyard env replicate " + m.Moves
}
