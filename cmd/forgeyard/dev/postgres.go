// This file implements forgeyard dev postgres failover: promote a standby under the running fleet.

package dev

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/forgeyard/forgeyard/testkit/fleet"
)

func postgresCommand() *cobra.Command {
	var lossy bool
	failover := &cobra.Command{
		Use: "failover", Short: "Kill the fleet's PostgreSQL and promote a standby", Args: cobra.NoArgs,
		Long: "Make a standby with pg_basebackup, kill the primary and promote the standby. The standby is synchronous, so the fleet\n" +
			"continues by itself. With --lossy it lacks the last second of commits, and the fleet refuses it until you recover.",
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, err := connect()
			if err != nil {
				return err
			}
			kind, next := "lossless", "A synchronous standby was promoted; the fleet continues by itself. See it: forgeyard cluster history"
			if lossy {
				kind, next = "lossy", "A standby that lacks commits was promoted, and the fleet refuses it. See it: forgeyard cluster doctor\n"+
					"Then accept the loss: forgeyard cluster recover database"
			}
			if err := c.act("failover", kind); err != nil {
				return err
			}
			fmt.Fprintln(cmd.OutOrStdout(), next)
			return nil
		},
	}
	failover.Flags().BoolVar(&lossy, "lossy", false, "promote a standby that lacks the last commits")
	c := &cobra.Command{Use: "postgres", Short: "Break the fleet's PostgreSQL", Args: cobra.NoArgs}
	c.RunE = func(c *cobra.Command, _ []string) error { return c.Help() }
	c.AddCommand(failover)
	return c
}

func serveFailover(f *fleet.Fleet) http.HandlerFunc {
	var one sync.Mutex
	return func(w http.ResponseWriter, r *http.Request) {
		one.Lock()
		defer one.Unlock()
		// Do not use the request's context, because an interrupted failover leaves no database.
		ctx, cancel := context.WithTimeout(context.Background(), 45*time.Second)
		defer cancel()
		old, err := f.FailoverPostgres(ctx, r.PathValue("kind") == "lossy")
		if err == nil {
			err = os.RemoveAll(old)
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusConflict)
		}
	}
}
