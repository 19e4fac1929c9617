// This file defines the header with which a host's proxy marks the requests that it forwards from the console's public domain name.

package access

// VisitorHeader marks a request that a host's proxy has forwarded. Its value is a key that the daemon has given to the proxies, a
// space, and the visitor's IP address if the proxy is sure of it. The header never grants a permission.
const VisitorHeader = "Forgeyard-Visitor"
