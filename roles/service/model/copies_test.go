// This file tests which environments run their workers.

package model

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestBackgroundSettingDecidesWhetherWorkersRun(t *testing.T) {
	service := Service{Image: "shop:1", Processes: map[string]Process{Web: {}, "worker": {}, "mailer": {Count: new(2)}}}
	for _, c := range []struct {
		copyOf     string
		background *bool
		runs       bool
	}{{"", nil, true}, {"", new(false), false}, {"shop/production", nil, false}, {"shop/production", new(true), true}} {
		settings := Settings{Name: "shop/staging", Listen: ":80", Count: map[string]int{"worker": 4}, CopyOf: c.copyOf, Background: c.background}
		processes := NewRevision("1", nil, service, settings).Service.Processes
		want := []int{1, 0, 0}
		if c.runs {
			want = []int{1, 4, 2}
		}
		assert.Equal(t, want, []int{processes[Web].Copies(), processes["worker"].Copies(), processes["mailer"].Copies()})
		assert.Equal(t, map[string]int{"worker": 4}, settings.Count)
	}
}

func TestValidateChecksTheCopyOfAndBackgroundFields(t *testing.T) {
	for want, s := range map[string]Settings{
		"a copy of itself":           {Listen: ":80", CopyOf: "shop/staging"},
		"like shop/production":       {Listen: ":80", CopyOf: "db/production"},
		"would leave nothing to run": {Background: new(false)},
	} {
		s.Name, s.Hosts = "shop/staging", []string{"web"}
		assert.ErrorContains(t, s.Validate(), want)
	}
}
