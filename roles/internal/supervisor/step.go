// This file defines a step's command, and its JSON encoding.

package supervisor

import (
	"encoding/json"
	"slices"
	"unicode/utf8"
)

// Step is one command of a Task.
type Step struct {
	Name string
	Argv []string
}

// encodedStep is the JSON form of a job step. If any argument is not valid UTF-8, the arguments are
// stored in Bytes instead of Argv, because a JSON string would corrupt them.
type encodedStep struct {
	Name  string   `json:"name,omitempty"`
	Argv  []string `json:"argv"`
	Bytes [][]byte `json:"bytes,omitempty"`
}

// MarshalJSON encodes s without loss, even if its arguments are not valid UTF-8.
func (s Step) MarshalJSON() ([]byte, error) {
	e := encodedStep{Name: s.Name, Argv: s.Argv}
	if slices.ContainsFunc(s.Argv, func(arg string) bool { return !utf8.ValidString(arg) }) {
		e.Argv = nil
		for _, arg := range s.Argv {
			e.Bytes = append(e.Bytes, []byte(arg))
		}
	}
	return json.Marshal(e)
}

// UnmarshalJSON reads what MarshalJSON writes.
func (s *Step) UnmarshalJSON(text []byte) error {
	var e encodedStep
	err := json.Unmarshal(text, &e)
	s.Name, s.Argv = e.Name, e.Argv
	for _, arg := range e.Bytes {
		s.Argv = append(s.Argv, string(arg))
	}
	return err
}
