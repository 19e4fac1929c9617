// This file defines the API documents that report the state of the database as a daemon sees it.

package model

import (
	"github.com/forgeyard/forgeyard/fsm"
)

// ChannelPointer describes a release channel as the database records it: its publishers, and the version that each of them should currently point to.
type ChannelPointer struct {
	Project, Name string
	Publishers    []string
	Version       string   // "" before the first promotion
	Promotion     string   // the promotion that published Version
	PublishedTo   []string // PublishedTo lists the publishers that received Version. A publisher that was added to the channel later has no version yet.
	Latest        string   // the newest promotion that has reached the publishers, whatever its outcome
	Moving        bool     // a promotion is in progress, and may be updating the publishers now
}

// CommitStamp is the generation and epoch under which a role's fence row or another database row was written. The generation is compared first.
type CommitStamp struct {
	Generation fsm.Generation
	Epoch      fsm.Epoch
}

// Above reports whether s is later than o.
func (s CommitStamp) Above(o CommitStamp) bool {
	return s.Generation > o.Generation || s.Generation == o.Generation && s.Epoch > o.Epoch
}

// DatabaseInspection describes the database for an operator who decides about a recovery.
type DatabaseInspection struct {
	Server           string         `json:"server"` // the address that answered
	SystemIdentifier int64          `json:"system_identifier,string"`
	Timeline         int32          `json:"timeline"`
	Generation       fsm.Generation `json:"generation"`
	HighestFence     CommitStamp    `json:"-"`
	HighestEpoch     fsm.Epoch      `json:"highest_epoch"`
	// Problem says why the database appears to have lost commits, or why its events cannot be read. It is "" if neither is the case.
	Problem string `json:"problem,omitempty"`
	// UnfinishedJobs counts the jobs that this database shows as unfinished. If the database has lost a job's completion, that job would run again.
	UnfinishedJobs int      `json:"unfinished_jobs"`
	SomeJobs       []string `json:"some_jobs"` // the first 20, as RUN/JOB

	Name       string           `json:"name"` // the name of the database on its server
	Channels   []ChannelPointer `json:"-"`
	SecretKeys []string         `json:"-"` // the ids of the keys that are needed to decrypt the stored secrets
}
