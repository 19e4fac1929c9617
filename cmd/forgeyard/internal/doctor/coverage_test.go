// This file tests that every code of a finding has a notification and an alert, or a reason for having none.

package doctor

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/cmd/forgeyard/internal/monitoring"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

// These are the common reasons why a finding needs no notification or alert.
const (
	advice    = "it is advice about the setup, and nothing has stopped working"
	planned   = "it accompanies work that an operator has begun"
	passes    = "it passes by itself, or leads to a failure with a code of its own"
	requested = "whoever has requested the work sees why it waits"
	onlyLocal = "only doctor --local finds it; the other daemons report the member as unreachable"
)

// otherFinding is the catch-all Prometheus alert, for every fleet alarm that has no alert of its own.
const otherFinding = "OtherFinding"

// coverage lists the notification and the alert for each finding code. The service module's tests check that the notifications about environments are sent.
var coverage = map[string]struct {
	// severity is the lowest severity at which a finding with this code triggers a notification. For a
	// code that never triggers one, it is the highest severity that the finding can have.
	severity health.Severity
	kind     model.News
	alert    string
	whyNone  string
}{
	"FY-CHECK-001":   {failure, model.FleetFailing, "QuorumLost", ""},
	"FY-CHECK-002":   {failure, model.FleetFailing, "NoLeader", ""},
	"FY-CHECK-003":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-004":   {warning, "", "FollowerLagging", passes},
	"FY-CHECK-005":   {failure, model.FleetFailing, "RoleInactive", ""},
	"FY-CHECK-006":   {failure, model.FleetFailing, "PostgresUnavailable", ""},
	"FY-CHECK-007":   {warning, "", "MaintenanceForgotten", planned},
	"FY-CHECK-008":   {warning, "", "", advice},
	"FY-CHECK-009":   {warning, "", "", planned},
	"FY-CHECK-010":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-011":   {failure, model.FleetFailing, "NoAgent", ""},
	"FY-CHECK-012":   {warning, "", "JobCannotStart", requested},
	"FY-CHECK-013":   {failure, model.FleetFailing, "SchedulerRefused", ""},
	"FY-CHECK-014":   {warning, "", "LeaderChurn", passes},
	"FY-CHECK-015":   {failure, model.FleetFailing, "ChannelDisagrees", ""},
	"FY-CHECK-016":   {failure, model.FleetFailing, "StoreOfAnotherSite", ""},
	"FY-CHECK-017":   {failure, model.FleetFailing, "VoterDiskFault", ""},
	"FY-CHECK-018":   {warning, model.FleetWarning, "DaemonSick", ""},
	"FY-CHECK-019":   {note, "", "", passes},
	"FY-CHECK-020":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-CHECK-021":   {warning, "", "", passes},
	"FY-CHECK-022":   {warning, "", "", advice},
	"FY-CHECK-023":   {note, "", "", advice},
	"FY-CHECK-024":   {warning, "", "", passes},
	"FY-CHECK-025":   {warning, "", "VersionSkew", planned},
	"FY-CHECK-026":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-027":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-028":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-CHECK-029":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-CHECK-030":   {failure, model.FleetFailing, "ContentStoreUnusable", ""},
	"FY-CHECK-031":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-CHECK-032":   {warning, "", "NodeUnready", planned},
	"FY-CHECK-033":   {note, "", "", advice},
	"FY-CHECK-034":   {warning, "", "", advice},
	"FY-CHECK-035":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-036":   {note, "", "", advice},
	"FY-CHECK-037":   {failure, "", "", onlyLocal},
	"FY-CHECK-038":   {failure, "", "", onlyLocal},
	"FY-CHECK-049":   {warning, model.FleetWarning, "StoreSpaceLow", ""},
	"FY-CHECK-050":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-051":   {note, "", "", advice},
	"FY-CHECK-052":   {note, "", "", advice},
	"FY-CHECK-065":   {note, "", "", advice},
	"FY-CHECK-070":   {note, "", "", advice},
	"FY-CHECK-071":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-CHECK-072":   {warning, "", "", advice},
	"FY-CHECK-073":   {failure, model.FleetFailing, otherFinding, ""},
	"FY-CHECK-074":   {warning, "", "", advice},
	"FY-AUTH-012":    {warning, model.FleetWarning, otherFinding, ""},
	"FY-DB-030":      {failure, model.FleetFailing, "DatabaseRefused", ""},
	"FY-DOMAIN-020":  {failure, model.ServiceFailing, "DomainFailing", ""},
	"FY-DOMAIN-021":  {warning, model.CertificateExpiring, "DomainCertificateExpiring", ""},
	"FY-FEATURE-010": {note, "", "", advice},
	"FY-FEATURE-011": {note, "", "", advice},
	"FY-FEATURE-012": {failure, model.FleetFailing, otherFinding, ""},
	"FY-FLEET-010":   {failure, model.FleetFailing, "FleetBackupFailing", ""},
	"FY-FLEET-011":   {warning, "", "", "the backup's own finding follows if no daemon takes it"},
	"FY-FLEET-012":   {note, "", "", advice},
	"FY-FLEET-013":   {warning, model.FleetWarning, otherFinding, ""},
	"FY-MIGRATE-002": {warning, model.FleetWarning, otherFinding, ""},
	"FY-NOTIFY-010":  {warning, model.FleetWarning, otherFinding, ""},
	"FY-REC-001":     {failure, model.FleetFailing, otherFinding, ""},
	"FY-REC-002":     {warning, "", "", passes},
	"FY-REC-003":     {warning, "", "", passes},
	"FY-REC-004":     {warning, "", "", passes},
	"FY-REC-005":     {warning, "", "", passes},
	"FY-SECRET-020":  {failure, model.FleetFailing, otherFinding, ""},
	"FY-SECRET-021":  {warning, model.FleetWarning, otherFinding, ""},
	"FY-SECRET-022":  {warning, "", "", advice},
	"FY-SRC-020":     {failure, model.FleetFailing, "RepositoryUnreadable", ""},
	"FY-SRC-021":     {failure, model.FleetFailing, "StatusesUndelivered", ""},
	"FY-SRC-022":     {failure, model.FleetFailing, otherFinding, ""},
	"FY-SRC-023":     {failure, model.FleetFailing, otherFinding, ""},
	"FY-SRC-024":     {failure, model.FleetFailing, "BuildsCannotStart", ""},
	"FY-SRC-025":     {warning, "", "", advice},
	"FY-SVC-020":     {failure, model.ServiceFailing, "ServiceCrashing", ""},
	"FY-SVC-021":     {failure, model.ServiceFailing, "HostNotSwitched", ""},
	"FY-SVC-022":     {failure, model.ServiceFailing, "HostsHold", ""},
	"FY-SVC-023":     {warning, model.HostLost, "HostAbsent", ""},
	"FY-SVC-024":     {warning, "", "RolloutWaiting", requested},
	"FY-SVC-083":     {failure, model.MaintenanceBegan, "SiteStaysClosed", ""},
	"FY-SVC-084":     {warning, "", "", "no visitor may ever arrive at that host"},
	"FY-SVC-085":     {note, "", "", advice},
	"FY-SVC-025":     {warning, "", "", "the rollout that was reverted or rolled back has its own message"},
	"FY-SVC-026":     {warning, "", "", advice},
	"FY-SVC-079":     {failure, model.FleetFailing, otherFinding, ""},
	"FY-SVC-028":     {failure, model.HostLost, "ServiceDown", ""},
	"FY-SVC-029":     {warning, "", "", advice},
	"FY-SVC-030":     {warning, model.DiskLow, "HostDiskLow", ""},
	"FY-SVC-031":     {failure, model.DiskLow, "HostDiskFull", ""},
	"FY-SVC-032":     {failure, model.ServiceFailing, "RequestsFailing", ""},
	"FY-SVC-033":     {note, "", "", advice},
	"FY-SVC-034":     {note, "", "", advice},
	"FY-SVC-035":     {failure, model.ServiceFailing, "CopyMissing", ""},
	"FY-SVC-040":     {warning, model.TaskFailed, "TaskFailed", ""},
	"FY-SVC-050":     {failure, model.HostLost, "HomeLost", ""},
	"FY-SVC-052":     {warning, model.TaskFailed, "BackupFailing", ""},
	"FY-SVC-037":     {warning, "", "", advice},
	"FY-SVC-062":     {warning, "", "", advice},
	"FY-SVC-056":     {warning, model.TaskFailed, "DrillFailing", ""},
	"FY-SVC-057":     {note, "", "", advice},
	"FY-SVC-086":     {note, "", "", advice},
	"FY-SVC-087":     {note, "", "", advice},
	"FY-SVC-089":     {note, "", "", advice},
	"FY-SVC-058":     {note, "", "", advice},
	"FY-SVC-076":     {note, "", "", advice},
	"FY-SVC-070":     {warning, "", "", advice},
	"FY-SVC-055":     {warning, model.FleetWarning, otherFinding, ""},
}

func TestEveryFindingHasANotificationAndAnAlert(t *testing.T) {
	rules := map[string]string{}
	for _, rule := range strings.Split(monitoring.Rules, "- alert: Forgeyard")[1:] {
		name, text, _ := strings.Cut(rule, "\n")
		rules[name] = text
	}
	leftOut := regexp.MustCompile("^" + regexp.MustCompile(`code!~"(.*?)"`).FindStringSubmatch(rules[otherFinding])[1] + "$")
	for code, c := range coverage {
		if c.whyNone == onlyLocal {
			continue
		}
		f := health.Finding{Code: code, Severity: c.severity}
		if code == "FY-AUTH-012" {
			f.Expires = time.Now()
		}
		assert.Equal(t, c.kind == "" || c.alert == "", c.whyNone != "", "%s needs both, or a reason", code)
		assert.False(t, c.severity == failure && c.whyNone != "", "%s is a failure, so it needs both", code)
		assert.Equal(t, strings.HasPrefix(string(c.kind), "fleet."), isAlarm(f), "is %s sent as a finding about the fleet?", code)
		inMetric := isAlarm(f) || c.severity == failure
		assert.Equal(t, c.alert == otherFinding, inMetric && !leftOut.MatchString(code), "does %s fire %s?", code, otherFinding)
		if c.alert != "" && c.alert != otherFinding {
			assert.Contains(t, rules[c.alert], "forgeyard explain "+code+"\n", c.alert)
		}
	}
}

func TestCoverageTableListsEveryFindingCode(t *testing.T) {
	makesFindings := regexp.MustCompile(`\bFinding\b|"FY-CHECK-`)
	declaration := regexp.MustCompile(`\b[cC]ode\w+ += "(FY-[A-Z]+-\d+)"`)
	declared := 0
	require.NoError(t, filepath.WalkDir("../../../..", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		source, err := os.ReadFile(path)
		if err != nil || !bytes.Contains(source, []byte(`= "FY-`)) || !makesFindings.Match(source) {
			return err
		}
		for _, match := range declaration.FindAllSubmatch(source, -1) {
			declared++
			_, listed := coverage[string(match[1])]
			assert.True(t, listed, "add a row for %s of %s to the table coverage", match[1], path)
		}
		return nil
	}))
	require.Greater(t, declared, 80)
}
