// This file tests the times that a restore accepts.

package envops

import (
	"testing"
	"time"
	_ "time/tzdata"

	"github.com/stretchr/testify/require"
)

func TestTimeOfARestoreIsReadAsItIsTyped(t *testing.T) {
	berlin, err := time.LoadLocation("Europe/Berlin")
	require.NoError(t, err)
	now := time.Date(2027, 1, 5, 15, 0, 0, 0, berlin)
	for text, id := range map[string]string{
		"14:39":                                   "20270105T133900Z",
		" 9:05:20 ":                               "20270105T080520Z",
		"13:59 utc":                               "20270105T135900Z",
		"2027-01-04 14:39":                        "20270104T133900Z",
		"2027-01-04\u00a014:39:20,5":              "20270104T133920.5Z",
		"2027-01-04T14:39:20Z":                    "20270104T143920Z",
		"2027-01-04 14:39:20 UTC":                 "20270104T143920Z",
		"2027-01-04 14:39:20.123456+02":           "20270104T123920.123456Z",
		"2027-01-04T14:39:20-05:30":               "20270104T200920Z",
		"2027-01-04 14:39:20.123456789 +0000 UTC": "20270104T143920.123456Z",
		"2026-07-01 12:00":                        "20260701T100000Z",
		"2026-10-25 02:30+01:00":                  "20261025T013000Z",
	} {
		m, err := ReadMoment(text, now)
		require.NoError(t, err, text)
		require.Equal(t, id, m.ID(), text)
	}
	for text, cause := range map[string]string{
		"":                 "is not a time like",
		"yesterday":        "is not a time like",
		"2027-01-04":       "is not a time like",
		"04.01.2027 14:39": "is not a time like",
		"2:39 PM":          "is not a time like",
		"14:39 CET":        "is not a time like",
		"14:39+99":         "not the offset",
		"25:00":            "not a time that exists",
		"2026-02-30 10:00": "not a time that exists",
		"15:01":            "2027-01-05 15:01:00 CET (2027-01-05 14:01:00 UTC) has not come yet",
		"2026-10-25 02:30": "add +02:00 for the first, or +01:00 for the second",
		"2026-03-29 02:30": "was skipped",
	} {
		_, err := ReadMoment(text, now)
		require.ErrorContains(t, err, cause, text)
	}
}
