// This file defines the document that lists the commits between two builds.

package model

// Changes is the answer of GET /v1/builds/{id}/changes.
type Changes struct {
	Meta
	Repository string          `json:"repository"`
	From       string          `json:"from"`           // the commit of the build that this one is compared with
	To         string          `json:"to"`             // the commit of this build
	Commits    []ChangedCommit `json:"commits"`        // newest first
	More       bool            `json:"more,omitempty"` // whether there are more commits than those listed
}

// ChangedCommit is a commit that only one of two compared builds has in its history. Its title and author are untrusted input.
type ChangedCommit struct {
	Commit  string `json:"commit"`
	Title   string `json:"title"`
	Author  string `json:"author"`
	Removed bool   `json:"removed,omitempty"` // Removed is true if the build being compared against has this commit, but this build does not.
}
