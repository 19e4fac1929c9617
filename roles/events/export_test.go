// This file exports settings for the tests of other packages.

package events

import "time"

// SetProbe sets how often the notifier checks its listening session.
func (n *Notifier) SetProbe(every time.Duration) { n.probe = every }
