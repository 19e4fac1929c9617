// This file restarts a daemon whose state was reset, so that it joins the cluster again.

package fleet

// StartJoining starts a dead daemon with a join token. It does not update the Node's ID field.
func (n *Node) StartJoining(tokenFile string) error { return n.start("--join-token-file", tokenFile) }
