// This file defines scheduled builds, and computes when they are due.

package model

import (
	"fmt"
	"time"

	"github.com/forgeyard/forgeyard/roles/internal/crontab"
	runs "github.com/forgeyard/forgeyard/roles/runner/model"
)

// Schedule builds the default branch at the times of a cron expression.
type Schedule struct {
	Name   string     `json:"name"`
	Cron   string     `json:"cron"`
	Zone   string     `json:"zone,omitempty"`            // defaults to UTC
	NextAt *time.Time `json:"next_at,omitempty" ron:"-"` // set only in responses
}

// Next returns the first due time after t. If the start of daylight saving time skips a scheduled time, it is due right after
// the change. If the end of daylight saving time repeats one, it is due only once, unless the schedule runs every hour.
func (s Schedule) Next(t time.Time) (time.Time, error) {
	return crontab.Schedule{Cron: s.Cron, Zone: s.Zone}.Next(t)
}

func (s Schedule) validate() error {
	if !runs.IsPlain(s.Name, runs.MaxLabel) {
		return fmt.Errorf("name: %.80q must be 1 to %d letters, digits or any of . _ - / : =", s.Name, runs.MaxLabel)
	}
	_, err := s.Next(time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC))
	return err
}
