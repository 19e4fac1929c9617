// This file defines the header with which a host's proxy marks the requests that it forwards from the console's public domain name.

package access

// VisitorHeader marks a request that a host's proxy has forwarded. Its value is "KEY ADDRESS". KEY is a key that the daemon gave
// to the proxies. ADDRESS is the visitor's IP address, if the proxy knows it reliably. The header never grants a permission.
const VisitorHeader = "Forgeyard-Visitor"
