// This file reads which alarms are open.

package record

// AlarmPrefix is the prefix of an alarm's key (its subject) in the table forge.conditions.
const AlarmPrefix = "running/"

// OpenAlarmsSQL selects one object, which maps the key of each open alarm to what has been announced about it.
const OpenAlarmsSQL = `
SELECT coalesce(jsonb_object_agg(subject, trouble), '{}') FROM forge.conditions WHERE trouble <> '' AND subject ^@ '` + AlarmPrefix + `'`
