// What the tests of other packages may set.

package events

import "time"

// SetProbe sets how often the notifier checks its listening session.
func (n *Notifier) SetProbe(every time.Duration) { n.probe = every }
