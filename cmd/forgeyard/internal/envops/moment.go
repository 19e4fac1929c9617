// This file reads the time of a restore as people type it.

package envops

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/roles/service/model"
)

// typedTime matches a time with an optional date and zone, as logs and psql print it too.
var typedTime = regexp.MustCompile(
	`^(?:(\d{4}-\d\d-\d\d)[ T])?(\d?\d:\d\d)(:\d\d(?:[.,]\d{1,9})?)? ?(Z|UTC|GMT|[+-]\d\d(?::?\d\d)?)?(?: UTC)?$`)

// ReadMoment returns the moment that a user has typed. A time without a date is of today, and one without a zone is
// in the zone of `now`. The result is in the zone that was meant.
func ReadMoment(text string, now time.Time) (model.Moment, error) {
	parts := typedTime.FindStringSubmatch(strings.ToUpper(strings.Join(strings.Fields(text), " ")))
	if parts == nil {
		return model.Moment{}, fmt.Errorf("%.60q is not a time like 14:39 or '2027-01-05 14:39:20+01:00'", text)
	}
	date, clock, zone := parts[1], parts[2]+parts[3], zoneOf(parts[4], now.Location())
	if zone == nil {
		return model.Moment{}, fmt.Errorf("%s is not the offset of a time zone", parts[4])
	}
	if date == "" {
		date = now.In(zone).Format(time.DateOnly)
	}
	if parts[3] == "" {
		clock += ":00"
	}
	wall, err := time.Parse(time.DateTime, date+" "+clock)
	if err != nil {
		return model.Moment{}, fmt.Errorf("%.60q is not a time that exists", text)
	}
	at, err := resolve(wall, zone)
	if err != nil {
		return model.Moment{}, fmt.Errorf("%s %w", wall.Format(time.DateTime), err)
	}
	if at.After(now) {
		return model.Moment{}, fmt.Errorf("%s has not come yet; add its date or its zone", DescribeTime(at))
	}
	return model.Moment{Time: at.Truncate(time.Microsecond)}, nil
}

// zoneOf returns nil for an offset that does not exist.
func zoneOf(text string, own *time.Location) *time.Location {
	if text == "" {
		return own
	}
	for _, layout := range []string{"-07", "-0700", "-07:00"} {
		if t, err := time.Parse(layout, text); err == nil {
			_, offset := t.Zone()
			return time.FixedZone("", offset)
		}
	}
	if text[0] == '+' || text[0] == '-' {
		return nil
	}
	return time.UTC
}

// resolve returns the instant at which a zone's clocks have shown a time. A change of the clocks skips or repeats some.
func resolve(wall time.Time, zone *time.Location) (at time.Time, _ error) {
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := t.Zone(); actual != offset || t.Equal(at) {
			continue
		}
		if !at.IsZero() {
			return at, fmt.Errorf("came twice, because the clocks were set back; "+
				"add %s for the first, or %s for the second",
				at.Format("-07:00"), t.Format("-07:00"))
		}
		at = t
	}
	if at.IsZero() {
		return at, errors.New("was skipped, because the clocks were set forward")
	}
	return at, nil
}

// DescribeTime prints a time in its own zone, and in UTC if that differs.
func DescribeTime(t time.Time) string {
	const layout = "2006-01-02 15:04:05.999999 MST"
	if _, offset := t.Zone(); offset == 0 {
		return t.UTC().Format(layout)
	}
	return t.Format(layout) + " (" + t.UTC().Format(layout) + ")"
}
