// Package typedtime reads times as people type them, and as Forgeyard, PostgreSQL and nginx print them.
package typedtime

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/forgeyard/forgeyard/cluster/config/userinput"
)

// Time is an instant, in the zone that was meant.
type Time struct {
	time.Time
	IsDay bool // whether only a day was named, which begins at that instant
}

// End returns the last millisecond of a day, or else the instant itself.
func (t Time) End() time.Time {
	if t.IsDay {
		return t.AddDate(0, 0, 1).Add(-time.Millisecond)
	}
	return t.Time
}

// Reader reads times that lack a date or a zone in its own.
type Reader struct {
	Now time.Time
	// UnreadZone is the value of TZ if Go cannot read it. A time then needs a zone.
	UnreadZone string
}

// Local returns the reader for this computer.
func Local() Reader {
	r := Reader{Now: time.Now()}
	tz := os.Getenv("TZ")
	if time.Local.String() == "UTC" && !utcRule.MatchString(tz) { // Go takes UTC in place of a zone that it lacks.
		r.UnreadZone = tz
	}
	return r
}

var (
	utcRule = regexp.MustCompile(`^:?$|^:?(UTC|GMT)[+-]?0?$`)
	// restOfLine follows the time in a line of a log, or in the output of Describe.
	restOfLine = regexp.MustCompile(`^\[|\].*| [\[(].*`)
	unitWord   = regexp.MustCompile(`(?i)(\d) ?(?:(s)ec(?:ond)?|(m)in(?:ute)?|(h)(?:ou)?r|(d)ay)s?\b`)
	compact    = regexp.MustCompile(`^(\d{4})(\d\d)(\d\d)T(\d\d)(\d\d)(\d\d(?:\.\d+)?)Z$`)
	// clockAndZone matches a date in any form, a clock, am or pm, an offset, and the name of a zone.
	clockAndZone = regexp.MustCompile(`(?i)^(?:(.*?)(?:,? |T|(/\d{4}):))??` +
		`(\d?\d)(?::(\d\d)(:\d\d(?:[.,]\d{1,9})?)?)?(?: ?([ap])\.?m\.?)?` +
		`(?: ?([+-]\d\d(?::?\d\d)?))?(?: ?([a-z][\w/+-]*|[+-]\d+))?$`)
	dayAndMonth = regexp.MustCompile(`^(\d?\d)[./-](\d?\d)[./-](\d{4})$`)
)

// Read returns the time that a text names, or a duration before now.
func (r Reader) Read(text string) (Time, error) {
	clean := restOfLine.ReplaceAllString(strings.Join(strings.Fields(text), " "), "")
	clean = compact.ReplaceAllString(clean, "$1-$2-$3 $4:$5:$6 UTC")
	ago := unitWord.ReplaceAllString(strings.TrimSuffix(strings.ToLower(clean), " ago"), "$1$2$3$4$5")
	if d, err := userinput.Duration(ago); err == nil && d >= 0 {
		return Time{Time: r.Now.Add(-d)}, nil
	}
	t, err := r.read(clean)
	if errors.Is(err, errNoTime) {
		return t, fmt.Errorf("%.60q is not a time like 14:39, '10m ago' or '2027-01-05 14:39:20+01:00'", text)
	} else if err != nil {
		return t, fmt.Errorf("%.60q %w", text, err)
	}
	return t, nil
}

var errNoTime = errors.New("is not a time")

func (r Reader) read(text string) (t Time, err error) {
	parts := clockAndZone.FindStringSubmatch(text)
	if t.IsDay = parts == nil || parts[4] == "" && parts[6] == ""; t.IsDay {
		if text == "" {
			return t, errNoTime
		}
		parts = []string{text, text, "", "0", "", "", "", "", ""}
	}
	date, half, offset, name := parts[1]+parts[2], strings.ToLower(parts[6]), parts[7], parts[8]
	zone, abbreviation, err := r.zoneOf(offset, name)
	if err != nil {
		return t, err
	}
	day, err := dayOf(date, r.Now.In(zone))
	if err != nil {
		return t, err
	}
	if offset == "" && zone == r.Now.Location() && r.UnreadZone != "" {
		return t, fmt.Errorf("needs a zone, such as +09:00 or UTC, because TZ=%.40s names none that is known",
			r.UnreadZone)
	}
	layout := "15:04:05"
	if half != "" {
		layout, half = "3:04:05pm", half+"m"
	}
	clock := parts[3] + ":" + cmp.Or(parts[4], "00") + cmp.Or(parts[5], ":00") + half
	wall, err := time.Parse(time.DateOnly+" "+layout, day.Format(time.DateOnly)+" "+clock)
	if err != nil {
		return t, errors.New("is not a time that exists")
	}
	if t.IsDay { // In some zones a day lacks its midnight.
		t.Time = time.Date(day.Year(), day.Month(), day.Day(), 0, 0, 0, 0, zone)
		return t, nil
	}
	t.Time, err = resolve(wall, zone, abbreviation)
	return t, err
}

// zoneOf also returns an abbreviation, which the zone must have at that time. Only those of the reader's own zone are
// known, because others may stand for several zones.
func (r Reader) zoneOf(offset, name string) (_ *time.Location, abbreviation string, _ error) {
	if offset != "" {
		for _, layout := range []string{"-07", "-0700", "-07:00"} {
			if t, err := time.Parse(layout, offset); err == nil {
				_, seconds := t.Zone()
				return time.FixedZone("", seconds), "", nil
			}
		}
		return nil, "", fmt.Errorf("has %s, which is not the offset of a time zone", offset)
	}
	switch upper := strings.ToUpper(name); {
	case upper == "Z", upper == "UTC", upper == "GMT":
		return time.FixedZone("UTC", 0), "", nil
	case !strings.Contains(name, "/"):
		return r.Now.Location(), upper, nil
	}
	zone, err := time.LoadLocation(name)
	if err != nil {
		return nil, "", fmt.Errorf("has %s, which is not the name of a time zone", name)
	}
	return zone, "", nil
}

// dayOf returns a time on the day that a text names.
func dayOf(text string, now time.Time) (time.Time, error) {
	switch strings.ToLower(text) {
	case "", "today":
		return now, nil
	case "yesterday":
		return time.Date(now.Year(), now.Month(), now.Day()-1, 12, 0, 0, 0, time.UTC), nil
	}
	if parts := dayAndMonth.FindStringSubmatch(text); parts != nil {
		first, _ := strconv.Atoi(parts[1]) // The pattern allows only digits.
		second, _ := strconv.Atoi(parts[2])
		if first != second && max(first, second) <= 12 {
			return now, fmt.Errorf("could mean two days; write %s-%02d-%02d or %[1]s-%02[3]d-%02[2]d",
				parts[3], second, first)
		}
		text = fmt.Sprintf("%s-%d-%d", parts[3], min(first, second), max(first, second))
	}
	for _, layout := range []string{"2006-1-2", "2006/1/2", "2/Jan/2006", "2 Jan 2006", "Jan 2, 2006", "Jan 2"} {
		day, err := time.Parse(layout, text)
		if err != nil && strings.HasSuffix(err.Error(), "out of range") {
			return now, errors.New("is not a time that exists")
		}
		if err == nil && day.Year() == 0 { // It is the last such day.
			if day = day.AddDate(now.Year(), 0, 0); day.Format(time.DateOnly) > now.Format(time.DateOnly) {
				day = day.AddDate(-1, 0, 0)
			}
		}
		if err == nil {
			return day, nil
		}
	}
	return now, errNoTime
}

// resolve returns the instant at which a zone's clocks have shown a time. A change of the clocks skips or repeats some.
func resolve(wall time.Time, zone *time.Location, abbreviation string) (at time.Time, _ error) {
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if name, actual := t.Zone(); actual != offset || t.Equal(at) || cmp.Or(abbreviation, name) != name {
			continue
		}
		if !at.IsZero() {
			return at, fmt.Errorf("came twice, because the clocks were set back; "+
				"add %s for the first, or %s for the second",
				at.Format("-07:00"), t.Format("-07:00"))
		}
		at = t
	}
	if at.IsZero() && abbreviation != "" {
		return at, fmt.Errorf("has %s, which was not this computer's zone then; write its offset, such as -05:00",
			abbreviation)
	}
	if at.IsZero() {
		return at, errors.New("was skipped, because the clocks were set forward")
	}
	return at, nil
}

// Describe prints a time in its own zone, and in UTC if that differs.
func Describe(t time.Time) string {
	const layout = "2006-01-02 15:04:05.999999 MST"
	if _, offset := t.Zone(); offset == 0 {
		return t.UTC().Format(layout)
	}
	return t.Format(layout) + " (" + t.UTC().Format(layout) + ")"
}
