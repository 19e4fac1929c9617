// This file describes the rules that hosts keep after a restore of the database.

package model

// Rule names one of the two rules that decide who may visit an environment.
type Rule string

// These are the values of Rule.
const (
	AccessRule      Rule = "access"
	MaintenanceRule Rule = "maintenance"
)

// KeptRule is a change to an access rule or to maintenance that a host still enforces, although a
// restored database has lost it. It applies until the rule is set again.
type KeptRule struct {
	Host string `json:"host"`
	Rule Rule   `json:"rule"`
	On   bool   `json:"on"` // true if the host enforces the rule, and false if the host knows that the rule was removed
}

// Explain returns two messages for the user: which rule the host enforces, and how to record that rule in the restored database.
func (k KeptRule) Explain(environment string) (state, fix string) {
	switch {
	case k.Rule == MaintenanceRule && k.On:
		return k.Host + " is still in maintenance, of which the restored database has no record",
			"when the work is done: forgeyard env maintenance off " + environment
	case k.Rule == MaintenanceRule:
		return k.Host + " serves visitors, because the maintenance ended after the backup", "record its end: forgeyard env maintenance off " + environment
	case k.On:
		return k.Host + " keeps an access rule or password that the restored database lacks",
			"store the present password again if there is one, and apply the present file: forgeyard env set FILE"
	}
	return k.Host + " admits everybody, because the access rule was removed after the backup", "apply the present file: forgeyard env set FILE"
}
