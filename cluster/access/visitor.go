// This file defines how a host's proxy marks the requests for the console's public name.

package access

// VisitorHeader marks a request that a host's proxy has forwarded. Its value is the daemon's key for proxies, a space, and the
// visitor's IP address if the proxy is sure of it. The header never grants a permission.
const VisitorHeader = "Forgeyard-Visitor"
