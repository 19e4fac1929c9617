// Package routes defines the data that a keeper and its proxy exchange. After an upgrade the keeper is newer than a proxy that
// is still draining, so JSON fields may be added, but never changed.
//
// This file defines the table, which tells the proxy what to do with the requests of each environment.
package routes

import (
	"time"

	"github.com/forgeyard/forgeyard/roles/service/internal/wire"
	"github.com/forgeyard/forgeyard/roles/service/model"
)

const (
	// HoldLimit is how long a request waits for a process that is being replaced, or for rules that are being fetched.
	HoldLimit = 2 * time.Second
	// LongestPoll is how long a request may wait before it counts as hung. It applies when the endpoint's
	// usual response time is unknown and the process is answering no other requests.
	LongestPoll = 90 * time.Second
)

// Table holds the entries of a host, by the name of their environment.
type Table map[string]Entry

// Entry is one environment's part of a Table.
type Entry struct {
	Route
	Backend string        `json:"backend,omitempty"` // the address of the process that gets the requests
	Domains []wire.Domain `json:"domains,omitempty"`
	Rules   wire.Rules    `json:"rules,omitzero"`
	// Paths maps path prefixes of Domains to the environments that serve them; it is the setting `routes`.
	Paths  map[string]string `json:"paths,omitempty"`
	Closed Closed            `json:"closed,omitempty"`
}

// Closed says which requests an environment refuses while its data is about to be replaced.
type Closed string

// These are the values of Closed.
const (
	Open           Closed = ""
	ClosedToWrites Closed = "writes"
	ClosedToAll    Closed = "all"
)

// ClosedRetryAfter is when a client should repeat a request that was refused because of Entry.Closed.
const ClosedRetryAfter = 30 * time.Second

// Route holds the proxy settings of the revision that is serving requests.
type Route struct {
	Hold       bool           `json:"hold,omitempty"`   // requests wait briefly for a process instead of failing
	Static     []Mount        `json:"static,omitempty"` // static files, which are served before any process is asked
	Protocol   model.Protocol `json:"protocol,omitempty"`
	Version    string         `json:"version,omitempty"` // the release being served; if empty, nothing is served or logged
	Settings   model.Proxy    `json:"settings,omitzero"`
	RedirectTo string         `json:"redirect_to,omitempty"`
	HealthPath string         `json:"health_path,omitempty"` // the health check's path; responses to it do not prove that the process works
	// PrivatePort is the port at which other environments reach this one through `uses`, or 0.
	PrivatePort int `json:"private_port,omitempty"`
	// Unresponsive says that the process answers neither probes nor visitors.
	Unresponsive bool `json:"unresponsive,omitempty"`
}

// Mount is one entry of the `static` section in service.yaml.
type Mount struct {
	Prefix string `json:"prefix"` // the URL path prefix, which begins and ends with a slash
	Folder string `json:"folder"` // relative to the folder of a revision
	// Revisions lists the revision folders in which to look for a static file, in search order. They are relative to Settings.Files.
	Revisions []string `json:"revisions"`
	Mutable   bool     `json:"mutable,omitempty"` // true if the service may write to the folder
}

// WithoutGuarded returns a table that is safe for an inherited proxy that ignores access rules and maintenance.
// In that table, environments with such rules answer 503.
func (t Table) WithoutGuarded() Table {
	safe := Table{}
	for name, e := range t {
		if e.Rules != (wire.Rules{}) {
			e = Entry{Domains: e.Domains}
		}
		safe[name] = e
	}
	return safe
}

// WithClosedInMaintenance returns a table that is safe for an inherited proxy, which may ignore Entry.Closed.
func (t Table) WithClosedInMaintenance() Table {
	safe := Table{}
	for name, e := range t {
		if e.Closed != Open {
			e.Rules.Maintenance = &wire.Maintenance{RetryAfter: ClosedRetryAfter}
		}
		safe[name] = e
	}
	return safe
}
