// This file tests when findings about the fleet are sent, and to whom.

package notify

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/forgeyard/forgeyard/cluster/config"
	"github.com/forgeyard/forgeyard/cluster/diagnosis"
	"github.com/forgeyard/forgeyard/cluster/health"
	"github.com/forgeyard/forgeyard/roles/release/model"
)

var start = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// examination builds a fake health check result from a one-character code. "w" is a warning, "F" is a failure, "."
// is healthy, and "?" means that the check was inconclusive. A digit n is a failure that affects n repositories.
func examination(state rune, expires time.Time) diagnosis.Alarms {
	found := diagnosis.Alarms{Ended: func(health.Finding) bool { return state == '.' }}
	if severity, ok := map[rune]health.Severity{'w': health.SeverityWarning, 'F': health.SeverityFailure}[state]; ok {
		found.Active = []health.Finding{{Code: "FY-X", Severity: severity, Expires: expires}}
	} else if '1' <= state && state <= '9' {
		found.Active = []health.Finding{{Code: "FY-X", Severity: health.SeverityFailure, Affected: int(state - '0')}}
	}
	return found
}

func TestFleetProblemIsReportedWhenItPersistsWorsensOrIsResolved(t *testing.T) {
	const half = newsAfter / 2
	for name, c := range map[string]struct {
		step         time.Duration
		expires      time.Time
		states, want string // in "want", ! stands for an alarm and + for its resolution
	}{
		"short faults":         {half, time.Time{}, "FF.FF.FF.", "---------"},
		"a fault and its end":  {half, time.Time{}, "FFFF....", "--!---+-"},
		"a short recovery":     {half, time.Time{}, "FFF..FFF", "--!-----"},
		"worse, then better":   {half, time.Time{}, "wwwFFFwwwFFF", "--!--!------"},
		"a fault spreads":      {half, time.Time{}, "111222333111333", "--!--!--!------"},
		"an upgrade":           {half, time.Time{}, "FFF222", "--!---"},
		"an unknown state":     {half, time.Time{}, "www????...", "--!------+"},
		"a busy machine":       {half, time.Time{}, "F?F?.?.", "--!---+"},
		"weekly":               {day, time.Time{}, "FFFFFFFFFF", "-!------!-"},
		"daily before the end": {day, start.Add(11 * day), "wwwwwwwwwwwwwwwwwww", "-!--!!!!!!!!------!"},
		"a removed machine":    {50 * day, time.Time{}, "ww??..", "-!----"},
	} {
		var p pending
		var told []alarm
		var news alarmNews
		got := ""
		for i, state := range c.states {
			now, sent := start.Add(time.Duration(i)*c.step), "-"
			switch news, p = p.advance(examination(state, c.expires), told, now); {
			case news.raised != nil:
				told, sent = []alarm{{news.raised[0], now}}, "!"
			case news.ended != nil:
				told, sent = nil, "+"
			case news.forgotten != nil:
				told = nil
			}
			got += sent
		}
		require.Equal(t, c.want, got, name)
	}
}

func TestOutageIsReportedOnlyWhenItPersistsAndWhenItEnds(t *testing.T) {
	for states, want := range map[string]string{"FF.FF....": "---------", "FFFF.FFF???....": "--!----------+-"} {
		var o outage
		got := ""
		for i, state := range states {
			now, sent := start.Add(time.Duration(i)*newsAfter/2), "-"
			if news, ended := o.due(examination(state, time.Time{}), true, now); ended {
				o.told, sent = alarm{}, "+"
			} else if news != nil {
				o.told, sent = alarm{news[0], now}, "!"
			}
			got += sent
		}
		require.Equal(t, want, got, states)
	}
}

func TestNotificationMergesFindingsWithTheSameCode(t *testing.T) {
	var found []health.Finding
	for i := range 500 {
		found = append(found, health.Finding{Code: "FY-X", Severity: health.SeverityWarning, Subject: fmt.Sprint(i), Summary: "@everyone expires", Fix: "renew"})
	}
	found[300].Severity = health.SeverityFailure
	all := messages(found, false, start)
	require.Len(t, all, 1)
	require.Equal(t, model.FleetFailing, all[0].Kind)
	require.Regexp(t, "^300, .* and 480 more$", all[0].Subject)
	text := chatText(all[0])
	require.Contains(t, text, "`FY-X`\nFix: `renew`")
	require.NotContains(t, text, "@everyone")
	require.Less(t, len(text), 2000)
}

func TestFilteredReceiverMustOptInToFleetAlerts(t *testing.T) {
	for _, c := range []struct {
		receiver       config.Receiver
		fleet, project bool
	}{
		{config.Receiver{}, true, true},
		{config.Receiver{Projects: []string{"*"}}, false, true},
		{config.Receiver{Projects: []string{"*"}, Fleet: true}, true, true},
		{config.Receiver{Fleet: true}, true, false},
	} {
		r := Receiver{Receiver: c.receiver}
		require.Equal(t, c.fleet, r.wants(model.Notification{Kind: model.FleetMended}), "%v", r)
		require.Equal(t, c.project, r.wants(model.Notification{Kind: model.HostLost, Project: "shop"}), "%v", r)
		disk := model.Notification{Kind: model.DiskLow, Project: "db", Disk: "/", Environments: []string{"db/production", "shop/production"}}
		require.Equal(t, c.fleet || c.project, r.wants(disk), "%v", r)
	}
}

func TestOutageAlarmReportsANewCauseOnlyIfItPersists(t *testing.T) {
	var o outage
	got := ""
	for i, code := range strings.Split("PPPPQPQQQQ", "") {
		now, sent := start.Add(time.Duration(i)*newsAfter/2), "-"
		if news, _ := o.due(diagnosis.Alarms{Active: []health.Finding{{Code: code}}}, true, now); news != nil {
			o.told, sent = alarm{news[0], now}, code
		}
		got += sent
	}
	require.Equal(t, "--P-----Q-", got)
}
