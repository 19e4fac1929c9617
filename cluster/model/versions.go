// This file defines the API documents that list the members' Forgeyard versions, and which versions are compatible.

package model

import (
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/fsm"
)

// PairSupport says how far, or until which step of an upgrade, two Forgeyard versions are compatible.
type PairSupport string

// These are the values of PairSupport.
const (
	Always          PairSupport = "supported"
	UntilActivation PairSupport = "until activation"
	UntilContract   PairSupport = "until a contract step"
	OlderCommands   PairSupport = "the commands of N-1"
)

// VersionPair is one entry of the version compatibility matrix. It says whether running Part together with With is supported.
type VersionPair struct {
	Part    string      `json:"part"`
	With    string      `json:"with"`
	Support PairSupport `json:"support"`
}

// MemberVersion is the version of one member.
type MemberVersion struct {
	Name      string             `json:"name"`
	Build     string             `json:"build"`
	Supports  fsm.FeatureVersion `json:"supports"`
	HoldsBack bool               `json:"holds_back"` // the member's binary is too old for the latest feature version to be activated
}

// Versions is the answer of GET /v1/cluster/versions.
type Versions struct {
	APIVersion string             `json:"apiVersion"`
	Kind       string             `json:"kind"`
	Active     fsm.FeatureVersion `json:"active_feature"`
	Latest     fsm.FeatureVersion `json:"latest_feature"` // the latest feature version that the responding daemon's binary supports
	Members    []MemberVersion    `json:"members"`
	Previous   string             `json:"previous_release"`
	Matrix     []VersionPair      `json:"matrix"`
	Findings   []health.Finding   `json:"findings"`
}
