// Starting a daemon that was reset.

package fleet

// StartJoining starts a dead daemon with a join token. ID keeps naming the node that it was before.
func (n *Node) StartJoining(tokenFile string) error { return n.start("--join-token-file", tokenFile) }
