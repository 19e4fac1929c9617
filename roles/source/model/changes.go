// This file defines the document that lists the commits between two builds.

package model

// Changes is the answer of GET /v1/builds/{id}/changes.
type Changes struct {
	Meta
	Repository string          `json:"repository"`
	From       string          `json:"from"`           // the commit of the build that is compared with
	To         string          `json:"to"`             // the commit of this build
	Commits    []ChangedCommit `json:"commits"`        // newest first
	More       bool            `json:"more,omitempty"` // whether there are more commits than those listed
}

// ChangedCommit is a commit that only one of two builds has in its history. Its texts are untrusted.
type ChangedCommit struct {
	Commit  string `json:"commit"`
	Title   string `json:"title"`
	Author  string `json:"author"`
	Removed bool   `json:"removed,omitempty"` // only the other build has the commit
}
