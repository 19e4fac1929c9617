// This file defines the flags that `run rerun` and `build rerun` share.

package shell

import (
	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/roles/runner/model"
)

// RerunFlags adds the flags that choose the jobs to repeat.
func RerunFlags(c *cobra.Command, which *model.RerunRequest) {
	c.Flags().BoolVar(&which.Failed, "failed", false, "repeat only the jobs that failed or were cancelled, and those that wait for them")
	c.Flags().StringArrayVar(&which.Jobs, "job", nil, "repeat only the job or matrix of this `name`, and the jobs that wait for it; repeatable")
}
