// Package crontab computes the due times of a cron expression, for the schedules of builds and the tasks of services.
package crontab

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // embed the time zones, because a daemon's machine may lack the zone database

	cron "github.com/netresearch/go-cron"
)

// Schedule is a five-field cron expression with a time zone, which defaults to UTC.
type Schedule struct{ Cron, Zone string }

// Next returns the first due time after t. A time that is skipped when daylight saving begins is due right after the change.
// A time that occurs twice when daylight saving ends is due once, unless the schedule runs every hour.
func (s Schedule) Next(t time.Time) (time.Time, error) {
	zone, err := time.LoadLocation(cmp.Or(s.Zone, "UTC"))
	if err != nil || s.Zone == "Local" {
		return time.Time{}, fmt.Errorf("zone: %.64q is not a time zone; write it like Europe/Berlin", s.Zone)
	}
	if strings.Contains(s.Cron, "TZ=") || strings.HasPrefix(s.Cron, "@every") {
		return time.Time{}, errors.New("cron: write five fields, like \"0 3 * * *\", and put the time zone in the field `zone`")
	}
	times, err := cron.ParseStandard(s.Cron)
	if err != nil {
		return time.Time{}, fmt.Errorf("cron: %.80q is not five fields like \"0 3 * * *\": %.200w", s.Cron, err)
	}
	const everyHour = 1<<24 - 1
	fields, _ := times.(*cron.SpecSchedule)
	// As in crontab(5), if both the day of the month and the day of the week are restricted (do not begin
	// with *), a day needs to match only one of them.
	if f := strings.Fields(s.Cron); fields != nil && len(f) == 5 && !strings.ContainsAny(f[2][:1]+f[4][:1], "*?") {
		either := *fields // Copy the schedule before changing it, because the cron library shares parsed values.
		either.DowOrDom = true
		times = &either
	}
	next := times.Next(t.In(zone))
	for !next.IsZero() && repeated(next) && fields != nil && fields.Hour&everyHour != everyHour {
		next = times.Next(next)
	}
	if next.IsZero() {
		return next, fmt.Errorf("cron: %q is never due", s.Cron)
	}
	return next, nil
}

// repeated reports whether t's local time has already occurred once, because the clocks were set back, as at the end of daylight saving time.
func repeated(t time.Time) bool {
	change, _ := t.ZoneBounds()
	_, now := t.Zone()
	_, before := change.Add(-time.Second).Zone()
	return !change.IsZero() && t.Sub(change) < time.Duration(before-now)*time.Second
}
