// This file tests the times that people type and paste.

package typedtime

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func inZone(t require.TestingT, name string) Reader {
	zone, err := time.LoadLocation(name)
	require.NoError(t, err)
	return Reader{Now: time.Date(2027, 1, 5, 15, 0, 0, 0, zone)}
}

func TestTimeIsReadAsItIsTypedOrLogged(t *testing.T) {
	berlin := inZone(t, "Europe/Berlin")
	for text, utc := range map[string]string{
		"14:39":                         "2027-01-05 13:39:00",
		" 9:05:20 ":                     "2027-01-05 08:05:20",
		"13:59 utc":                     "2027-01-05 13:59:00",
		"2:39 PM":                       "2027-01-05 13:39:00",
		"12:05 a.m.":                    "2027-01-04 23:05:00",
		"yesterday 2pm":                 "2027-01-04 13:00:00",
		"Yesterday, 14:39":              "2027-01-04 13:39:00",
		"10m ago":                       "2027-01-05 13:50:00",
		"2 hours 5 minutes ago":         "2027-01-05 11:55:00",
		"2d":                            "2027-01-03 14:00:00",
		"2027-01-04":                    "2027-01-03 23:00:00",
		"2027-01-04\u00a014:39:20,5":    "2027-01-04 13:39:20.5",
		"2027-01-04T14:39:20Z":          "2027-01-04 14:39:20",
		"20270104T143920.5Z":            "2027-01-04 14:39:20.5",
		"2027-01-04 14:39:20.123456+02": "2027-01-04 12:39:20.123456",
		"2027-01-04T14:39:20-05:30":     "2027-01-04 20:09:20",
		"2027-01-04 14:39:20.123456789 +0000 UTC": "2027-01-04 14:39:20.123456789",
		"2027-01-04 14:39 Asia/Tokyo":             "2027-01-04 05:39:00",
		"2026-07-01 12:00":                        "2026-07-01 10:00:00",
		"2026-10-25 02:30+01:00":                  "2026-10-25 01:30:00",
		"2026-10-25 02:30 CEST":                   "2026-10-25 00:30:00",
		"31.12.2026 14:39":                        "2026-12-31 13:39:00",
		"12/31/2026 2:39 pm":                      "2026-12-31 13:39:00",
		"Dec 31 14:39:20":                         "2026-12-31 13:39:20",
		"[04/Jan/2027:14:39:20 +0000] \"GET /\"":  "2027-01-04 14:39:20",
		"2027/01/04 14:39:20 [error] 7#7: open()": "2027-01-04 13:39:20",

		"2027-01-04 14:39:20.123 CET [812] LOG:  statement: DELETE": "2027-01-04 13:39:20.123",
	} {
		at, err := berlin.Read(text)
		require.NoError(t, err, text)
		require.Equal(t, utc, at.UTC().Format(time.DateTime+".999999999"), text)
		require.Equal(t, text == "2027-01-04", at.IsDay, text)
	}
	for text, cause := range map[string]string{
		"":                 "is not a time like",
		"noon":             "is not a time like",
		"14":               "is not a time like",
		"-2h":              "is not a time like",
		"04.01.2027 14:39": "could mean two days; write 2027-01-04 or 2027-04-01",
		"14:39 EST":        "has EST, which was not this computer's zone then",
		"14:39 CEST":       "has CEST, which was not this computer's zone then",
		"14:39 Mars/Gale":  "not the name of a time zone",
		"14:39+99":         "not the offset",
		"25:00":            "not a time that exists",
		"14:39 pm":         "not a time that exists",
		"2026-02-30 10:00": "not a time that exists",
		"2026-10-25 02:30": "add +02:00 for the first, or +01:00 for the second",
		"2026-03-29 02:30": "was skipped",
	} {
		_, err := berlin.Read(text)
		require.ErrorContains(t, err, cause, text)
	}
}

func TestZoneThatGoCannotReadIsNotTakenForUTC(t *testing.T) {
	r := Reader{Now: time.Date(2027, 1, 5, 15, 0, 0, 0, time.UTC), UnreadZone: "JST-9"}
	for text, needsZone := range map[string]bool{
		"14:39": true, "2027-01-04": true, "14:39 UTC": false, "14:39+09:00": false, "2h": false,
	} {
		_, err := r.Read(text)
		require.Equal(t, needsZone, err != nil, text)
	}
}

func TestEachPrintedTimeIsReadBack(t *testing.T) {
	zones := []string{"UTC", "Europe/Berlin", "Europe/London", "America/Sao_Paulo", "Australia/Lord_Howe"}
	rapid.Check(t, func(t *rapid.T) {
		r := inZone(t, rapid.SampledFrom(zones).Draw(t, "zone"))
		at := r.Now.Add(-time.Duration(rapid.Int64Range(0, 400*24*3600).Draw(t, "age")) * time.Second)
		for _, text := range []string{
			Describe(at), at.String(), at.Format(time.RFC3339), at.UTC().Format("20060102T150405Z"),
			at.Format("2006-01-02 15:04:05.000 MST [1] LOG:"), at.Format("[02/Jan/2006:15:04:05 -0700]"),
		} {
			read, err := r.Read(text)
			require.NoError(t, err)
			require.True(t, at.Equal(read.Time), "%s is read as %s", text, read)
		}
	})
}
