// Package peers benchmarks Forgeyard's job queue against River on the same durable PostgreSQL. It is a separate module,
// so that River is not a dependency of the product. Its go.mod repeats the version pins that the product needs to
// build.
package peers
