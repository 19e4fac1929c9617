// Package monitoring holds the Prometheus rules and the Grafana dashboard that `forgeyard monitoring` prints.
package monitoring

import _ "embed"

// Rules are the alerts and the recording rules of the SLO. rules_test.yaml has their tests for promtool.
//
//go:embed rules.yaml
var Rules string

// Dashboard is a Grafana dashboard.
//
//go:embed dashboard.json
var Dashboard string
