// This file defines the API document that describes a daemon's binary and its version.

package model

import "github.com/forgeyard/forgeyard/fsm"

// Version is what GET /v1/version answers.
type Version struct {
	APIVersion string `json:"apiVersion"`
	Kind       string `json:"kind"`
	Version    string `json:"version"`
	Commit     string `json:"commit"`
	Go         string `json:"go"`
	// LatestFeature is the highest feature version that this binary supports. Only `forgeyard version` sets it.
	LatestFeature fsm.FeatureVersion `json:"latest_feature,omitempty"`
}
